package recovery

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/workflow"
	"healer/planner"
)

// exitSomething is the exit code for a plan with steps, with --detailed-exitcode.
const exitSomething = 2

// planned is the JSON result of `healer recovery plan`.
type planned struct {
	planner.Plan
	// Lost are the nodes that count as lost: the given one, and those that do not answer.
	Lost    []string         `json:"lost"`
	Refusal *planner.Refusal `json:"refusal,omitempty"`
}

func planCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "plan --failed NODE",
		Short: "Show what the recovery of a node would do",
		Long: strings.TrimSpace(`
Show what a recovery would do if the node were lost now, without doing it. The node may be
up. The command reads the servers directly and needs no agent. Other nodes that do not
answer count as lost too.

Until the node is fenced, everything after the observe step is an estimate, because
transactions may still be on their way to the other nodes.

Exits 1 when a recovery would be refused; with --detailed-exitcode 0 when there is
nothing to do and 2 when there is something.`),
		Example: "  healer recovery plan --config healer.yaml --failed n1",
		Args:    cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	failed := cmd.Flags().String("failed", "", "the `NODE` that is lost, or might be")
	detailed := cmd.Flags().Bool("detailed-exitcode", false, "exit 2 when there is something to do")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, func(m *cluster) error { return m.known("failed", *failed) }, func(m *cluster) error {
			obs := m.observe(cmd.Context())
			t := m.trigger(cmd.Context(), obs, *failed)
			p, refusal, err := workflow.Plan(cmd.Context(), m.Engine, t, obs, m.policy(order{}))
			if err != nil {
				return err
			}
			d := &ran{planned: planned{p, t.Lost, refusal}, t: t, obs: obs}
			if err := cli.Show(cmd.OutOrStdout(), f.output, d.planned, d.table); err != nil {
				return err
			}
			switch {
			case refusal != nil:
				return d.verdict(cmd.Context())
			case *detailed && !p.Empty():
				return &cli.Exit{Code: exitSomething}
			}
			return nil
		})
	}
	return cmd
}

// explain shows the plan.
func (d *ran) explain(w io.Writer) {
	t := d.t
	if n, _ := d.obs.Node(t.Node); n.Reachable && t.Kind == planner.Recovery {
		fmt.Fprintf(w, "%s is up: this is the plan that would run if it were lost\n", t.Node)
	}
	if len(t.Lost) > 1 && t.Kind == planner.Recovery {
		fmt.Fprintf(w, "not answering, and assumed to be lost: %s\n", strings.Join(t.Lost[1:], ", "))
	}
	fmt.Fprint(w, planner.Explain(d.Plan))
}
