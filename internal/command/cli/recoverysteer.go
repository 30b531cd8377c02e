package cli

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"healer/api"
)

func (a App) pauseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "pause [--api HOST:PORT] [--node NAME] [--for DURATION]",
		Short:   "Pause healing, of one node or of all",
		Example: "  healer pause --config healer.yaml --for 30m --reason \"upgrade\"\n  healer pause --config healer.yaml --node n1",
		Long: strings.TrimSpace(`
Pause healing, of one node or of all. No new plan starts, and rows that come to differ are
reported but not repaired. Failure detection continues, and a recovery that is already
running finishes. The pause applies to all agents, until "healer resume" or for the time
given in --for. A lost primary is still replaced and, with commit: quorum, its last commits
are replayed on the nodes that lack them.`),
		Args: NoArgs,
	}
	f := a.steerAnyOf(cmd)
	node := cmd.Flags().String("node", "", "pause the recoveries of this node only")
	length := cmd.Flags().Duration("for", 0, "resume by itself after this time; 0: never")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.steer(cmd, f, api.Pause, api.SteerRequest{Node: *node, For: api.Duration(*length)})
	}
	return cmd
}

func (a App) resumeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "resume [--api HOST:PORT] [--node NAME]",
		Short:   "Resume healing after a pause",
		Example: "  healer resume --config healer.yaml",
		Args:    NoArgs,
	}
	f := a.steerAnyOf(cmd)
	node := cmd.Flags().String("node", "", "resume the recoveries of this node, if it was paused by name")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.steer(cmd, f, api.Resume, api.SteerRequest{Node: *node})
	}
	return cmd
}

func (a App) approveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "approve ID [--node NAME | --api HOST:PORT]",
		Short:   "Approve a plan that is waiting (mode: advise)",
		Example: "  healer recovery approve imyqb7k7j4f2mkrzus22s6txvy --config healer.yaml",
		Long: strings.TrimSpace(`
Approve a plan that is waiting in mode: advise. You approve the plan as it is now. With
--plan you approve only the version with that shape, as shown by "healer status -o json"
and the event recovery.planned. If the plan changes before it runs, the new one waits for
another approval.`),
		Args: OneArg("the ID of one recovery"),
	}
	f := a.steerFlagsOf(cmd)
	shape := cmd.Flags().String("plan", "", "approve only the plan of this `SHAPE`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.steer(cmd, f, api.Approve, api.SteerRequest{Recovery: args[0], Plan: *shape})
	}
	return cmd
}

func (a App) cancelCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "cancel ID [--node NAME | --api HOST:PORT]",
		Short:   "Stop a recovery, and keep it from starting again",
		Example: "  healer recovery cancel imyqb7k7j4f2mkrzus22s6txvy --config healer.yaml --dry-run",
		Long: strings.TrimSpace(`
Stop a recovery at once, and keep it from starting again until "healer recovery ack".
Transactions that were already replayed stay applied, and are reported. The recovery's
slot copies, locks and marks are released. The lost node stays fenced until it is up
again; then replication from it resumes.`),
		Args: OneArg("the ID of one recovery"),
	}
	f := a.steerFlagsOf(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.steer(cmd, f, api.Cancel, api.SteerRequest{Recovery: args[0]})
	}
	return cmd
}

func (a App) ackCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "ack (ID | --failed NAME) [--node NAME | --api HOST:PORT]",
		Short:   "Retry a recovery that failed or was cancelled",
		Example: "  healer recovery ack --failed n3 --config healer.yaml",
		Long: strings.TrimSpace(`
Retry a failed or cancelled recovery at once, after you have fixed the cause. A failed
recovery is also retried automatically after a while; a cancelled one is not.

Like every order to the agents, this needs their token (api.token_file, which
"healer secure" creates) or an operator's certificate.`),
	}
	f := a.steerFlagsOf(cmd)
	failed := cmd.Flags().String("failed", "", "the lost node, instead of the recovery's ID")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) > 1 || (len(args) == 1) == (*failed != "") {
			return Usage(cmd, errors.New(quote(cmd.CommandPath())+" needs the ID of one recovery, or --failed NODE"))
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.steer(cmd, f, api.Ack, api.SteerRequest{Recovery: strings.Join(args, ""), Node: *failed})
	}
	return cmd
}

// steer sends the command to the first agent that accepts it, which informs the others.
func (a App) steer(cmd *cobra.Command, f steerFlags, verb api.Verb, r api.SteerRequest) error {
	r.By, r.Reason, r.DryRun = *f.by, *f.reason, *f.dry
	c, err := a.steerAgents(cmd, f, func(ctx context.Context, client *http.Client, addr, token string) (api.Controlled, error) {
		return api.PostSteer(ctx, client, addr, token, verb, r)
	})
	if err != nil {
		return err
	}
	return a.writeSteered(cmd, f, c)
}

func (a App) writeSteered(cmd *cobra.Command, f steerFlags, c api.Controlled) error {
	if *f.out == asJSON {
		return WriteJSON(cmd.OutOrStdout(), c)
	}
	p := &page{styles: styles()}
	if c.DryRun {
		p.line(cell{"dry run, nothing was changed:", faint}, cell{text: c.Said})
	} else {
		p.line(cell{text: c.Said})
	}
	return p.write(cmd.OutOrStdout(), a.Environ)
}
