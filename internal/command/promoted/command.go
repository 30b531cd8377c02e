// Package promoted is `healer node promoted`, which a failover manager calls.
package promoted

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
	"healer/internal/data/sequences"
	"healer/postgres"
)

// pollEvery is short, because applications may write as soon as the server lets them.
const pollEvery = 20 * time.Millisecond

type options struct {
	output string
	wait   time.Duration
	dryRun bool
}

// report is the JSON result.
type report struct {
	Node   string `json:"node"`
	DryRun bool   `json:"dry_run,omitempty"`
	sequences.Result
}

// Command returns `healer node promoted`.
func Command(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "promoted NAME [ACTION ROLE SCOPE]", Short: "Advance the sequences of a promoted or restored node",
		Long: strings.TrimSpace(`
Wait until the node accepts writes, and advance its sequences past the values on any node,
so that it does not reuse the numbers of rows that it has lost. Each sequence stays in the
node's own range. The command needs no agent, and can be repeated.

Patroni passes ACTION, ROLE and SCOPE to a callback. With a ROLE other than primary or
master, the command does nothing.

Exits 1 if a sequence could not be set or a node could not be read.`),
		Example: "  healer node promoted n1 --config healer.yaml --dry-run\n  healer node promoted n1 --config healer.yaml on_role_change primary n1",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 && len(args) != 4 {
				return cli.Usage(cmd, fmt.Errorf("`%s` needs the NAME of one node, optionally followed by Patroni's callback arguments ACTION, ROLE and SCOPE", cmd.CommandPath()))
			}
			return nil
		},
	}
	var o options
	file, f := cli.ConfigFlag(cmd), cmd.Flags()
	cli.OutputFlag(cmd, &o.output)
	f.DurationVar(&o.wait, "wait", 5*time.Minute, "how long to wait until the node accepts writes")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be set, and set nothing")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := cli.LoadConfig(cmd, *file, check)
		if err != nil {
			return err
		}
		if err := o.check(c, args[0]); err != nil {
			return cli.Usage(cmd, err)
		}
		if len(args) == 4 && (args[1] == "on_stop" || args[2] != "primary" && args[2] != "master") {
			return nil
		}
		return o.run(cmd.Context(), cmd.OutOrStdout(), c, args[0])
	}
	return cmd
}

func (o options) check(c *config.Config, node string) error {
	switch {
	case o.wait <= 0:
		return fmt.Errorf("--wait %s: use a time above zero, such as 30s", o.wait)
	case !slices.Contains(c.Names(), node):
		return fmt.Errorf("node %q is not in the configuration file: use one of %s", node, strings.Join(c.Names(), ", "))
	}
	return nil
}

func (o options) run(ctx context.Context, w io.Writer, c *config.Config, node string) error {
	r, err := reach.Open(c, reach.Known{})
	if err != nil {
		return err
	}
	defer r.Close()
	if err := o.writable(ctx, r.Servers[node]); err != nil {
		return err
	}
	job, err := sequences.JobOf(ctx, r.Engine, r.Servers, node)
	if err != nil {
		return err
	}
	job.DryRun, job.OneWriter = o.dryRun, c.Writers == config.WritersPrimary
	got, err := sequences.Protect(ctx, job)
	if err == nil {
		result := report{node, o.dryRun, got}
		err = cli.Show(w, o.output, result, result.write)
	}
	if err == nil && len(got.Failed)+len(got.Unread) > 0 {
		return &cli.Exit{Code: 1}
	}
	return err
}

// writable waits for the end of the promotion: Patroni calls back as soon as it has asked for one. It connects anew
// each time, because a proxy may still lead to a standby.
func (o options) writable(ctx context.Context, s *postgres.Server) error {
	ctx, cancel := context.WithTimeout(ctx, o.wait)
	defer cancel()
	for why := ""; ; {
		var standby bool
		switch err := s.Slow(ctx, "SELECT pg_is_in_recovery()", nil, &standby); {
		case standby:
			why = "it is a standby"
		case err == nil:
			return nil
		case why == "" || ctx.Err() == nil:
			why = err.Error()
		}
		if postgres.Pause(ctx, pollEvery) != nil {
			return codes.New("not_promoted").On(s.Name()).
				Errorf("the server still does not accept writes after %s: %s", o.wait, why)
		}
	}
}

func (r report) write(w io.Writer) {
	verb := "goes"
	if r.DryRun {
		verb = "would go"
	}
	for _, s := range r.Set {
		fmt.Fprintf(w, "sequence %s %s on at %d\n", s.Sequence, verb, s.Next)
	}
	if len(r.Set) == 0 {
		fmt.Fprintf(w, "no sequence of %s is advanced\n", r.Node)
	}
	for _, note := range r.Notes {
		fmt.Fprintf(w, "note: %s\n", note)
	}
}
