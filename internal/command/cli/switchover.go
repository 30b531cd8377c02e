package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/api"
	"healer/topology"
)

// handoverWait is the default of --timeout for commands that may move the primary: longer than an agent takes for that.
const handoverWait = 20 * time.Second

func (a App) switchoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "switchover [--to NODE] [--force]",
		Short:   "Make another node the primary, without losing a write",
		Example: "  healer switchover --to n2 --config healer.yaml",
		Long: strings.TrimSpace(`
Make another node the primary. The old primary's agent answers /primary with 503 and waits
until its clients have left. The new primary's agent answers 200 once its node has their
last writes. If that node lags, or clients do not leave within primary.drain, the old
primary keeps the role.

With --force the new primary does not wait for transactions that it lacks, so clients may
overwrite them. Use it when healer status says that there is no primary and you cannot fix
the cause. The command says what may be lost, also with --dry-run.`),
		Args: NoArgs,
	}
	f := a.steerAnyOf(cmd)
	f.waitFor(cmd, handoverWait)
	to := cmd.Flags().String("to", "", "the `NODE` that gets the role; default the first writable one by primary.prefer")
	force := cmd.Flags().Bool("force", false, "do not wait for transactions that the node lacks")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if *force && *to == "" {
			return Usage(cmd, errors.New("--force needs --to NODE"))
		}
		got, err := a.switchover(cmd, f, api.SwitchoverRequest{Node: *to, Force: *force, By: *f.by, Reason: *f.reason, DryRun: *f.dry})
		if err != nil {
			return err
		}
		text := switched(got)
		if got.MayLose != "" {
			text += "\nthe switchover does not wait for these transactions, which may be lost: " + got.MayLose
		}
		return Show(cmd.OutOrStdout(), *f.out, got, func(w io.Writer) { fmt.Fprintln(w, text) })
	}
	return cmd
}

// waitFor changes the default of --timeout.
func (f steerFlags) waitFor(cmd *cobra.Command, limit time.Duration) {
	*f.limit, cmd.Flags().Lookup("timeout").DefValue = limit, limit.String()
}

// switchover asks the agents until the one that has the role answers. A node that is forced is told first, because
// only its own agent can stop waiting.
func (a App) switchover(cmd *cobra.Command, f steerFlags, ask api.SwitchoverRequest) (got api.Switched, err error) {
	var answered error
	tell := func(ctx context.Context, client *http.Client, addr, token string) (api.Controlled, error) {
		got, answered = api.PostSwitchover(ctx, client, addr, token, ask)
		return api.Controlled{}, answered
	}
	if ask.Force && *f.addr == "" {
		own := f
		own.agent = &ask.Node
		var no *topology.Fault
		_, err = a.steerAgents(cmd, own, tell)
		if !errors.As(answered, &no) || no.Code != notHere {
			return got, err
		}
	}
	_, err = a.steerAgents(cmd, f, tell)
	return got, err
}

// switched describes the result in one line.
func switched(s api.Switched) string {
	to, from := s.To, ""
	if s.From != "" {
		from = " in place of " + s.From
	}
	switch {
	case s.From == s.To:
		return to + " is the primary already"
	case s.DryRun:
		return "dry run: " + to + " would be the primary" + from
	case s.From == "":
		return to + " is the primary"
	}
	return fmt.Sprintf("%s is the primary%s; the cluster had no primary for %s", to, from, time.Duration(s.Paused))
}

// primary shows which node is the primary, or why none is.
func (p *page) primary(s api.Status) {
	switch role := s.Primary; {
	case role == nil:
	case role.Takeover > 0:
		p.line(cell{text: fmt.Sprintf("primary: %s (term %d); a takeover would take about %s", role.Node, role.Term, time.Duration(role.Takeover))})
	case role.Node != "":
		p.line(cell{text: fmt.Sprintf("primary: %s (term %d)", role.Node, role.Term)})
	default:
		p.line(cell{"no primary: " + role.Why + "; next: " + role.Remedy, warn})
	}
}
