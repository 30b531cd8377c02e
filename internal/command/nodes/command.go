package nodes

import (
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/workflow/member"
)

// Commands are the commands of `healer node` that need no agent.
func Commands(check config.DSNCheck) []*cobra.Command {
	return []*cobra.Command{listCommand(check), addCommand(check), dropCommand(check), rebuildCommand(check), readmitCommand(check), restoreCommand(check)}
}

// common are the flags of all of them.
type common struct {
	file   *string
	output string
	check  config.DSNCheck
}

func commonFlags(cmd *cobra.Command, check config.DSNCheck) *common {
	c := &common{file: cli.ConfigFlag(cmd), check: check}
	cli.OutputFlag(cmd, &c.output)
	return c
}

// open opens the cluster of the file.
func (c *common) open(cmd *cobra.Command) (*observed, error) {
	cfg, err := cli.LoadConfig(cmd, *c.file, c.check)
	if err != nil {
		return nil, err
	}
	return open(cmd.Context(), cfg)
}

// result is what a command shows, as JSON or as text.
type result interface{ write(w io.Writer) }

func (c *common) show(cmd *cobra.Command, r result) error {
	return cli.Show(cmd.OutOrStdout(), c.output, r, r.write)
}

func oneNode() cobra.PositionalArgs { return cli.OneArg("the NAME of one node") }

func listCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "list", Short: "List the nodes with their states, servers and fences",
		Example: "  healer node list --config healer.yaml",
		Args:    cli.NoArgs,
	}
	c := commonFlags(cmd, check)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		m, err := c.open(cmd)
		if err != nil {
			return err
		}
		defer m.Close()
		return c.show(cmd, m.list())
	}
	return cmd
}

func dropCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "drop NAME", Short: "Remove a lost node from the mesh for good",
		Long: strings.TrimSpace(`
Remove a lost node from the mesh: on every other node, drop the subscription to it and the
slots and marks that are kept for it. Nothing else is touched. The node must be lost, a
majority of the nodes must answer, and its recovery must be verified on every other node.
If the command is killed, run it again.

With --force the node is dropped without a verified recovery. Transactions that only some
of the other nodes received are then never replayed on the rest. Transactions that only the
lost node has are lost in any case. The command shows the size of both.

Afterwards remove the node from the configuration file and reload the agents.`),
		Example: "  healer node drop n1 --config healer.yaml --dry-run\n  healer node drop n1 --config healer.yaml --yes",
		Args:    oneNode(),
	}
	c := commonFlags(cmd, check)
	o := dropOptions{}
	f := cmd.Flags()
	yes := f.Bool("yes", false, "do not ask for confirmation")
	f.BoolVar(&o.force, "force", false, "drop it although its recovery is not verified")
	f.BoolVar(&o.dryRun, "dry-run", false, "show what would be removed, and remove nothing")
	f.StringArrayVar(&o.slots, "slot", nil, "drop this slot of a survivor too, which fed the node: `NODE/SLOT`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.node = args[0]
		return c.drop(cmd, o, *yes)
	}
	return cmd
}

func (c *common) drop(cmd *cobra.Command, o dropOptions, yes bool) error {
	ctx := cmd.Context()
	m, err := c.open(cmd)
	if err != nil {
		return err
	}
	defer m.Close()
	t, p, err := m.planDrop(ctx, o)
	if err != nil {
		return err
	}
	d := &dropped{
		Node: o.node, DryRun: o.dryRun, Verified: p.Unverified == "", Why: p.Unverified, Lost: p.Forfeits, Unsent: p.Unsent,
		Removed: p.Removes, Left: p.Idle, Lines: linesOf(*c.file, o.node), quorum: m.Config.Commit == config.CommitQuorum,
	}
	if o.dryRun || p.Empty() {
		return c.show(cmd, d)
	}
	if !yes {
		if err := cli.Confirm(cmd, o.node, "This cannot be undone.", d.write); err != nil {
			return err
		}
	}
	_, d.Event, err = m.carryOut(ctx, m.job(t, p, member.Choices{}, io.Discard), io.Discard)
	if err != nil {
		return err
	}
	return c.show(cmd, d)
}

// linesOf returns the lines of the file that describe a node.
func linesOf(file, node string) string {
	src, err := os.ReadFile(file)
	if err != nil {
		return "the entry of " + node
	}
	first, last, ok := config.NodeLines(src, node)
	switch {
	case !ok:
		return "the entry of " + node
	case first == last:
		return fmt.Sprintf("line %d", first)
	default:
		return fmt.Sprintf("lines %d to %d", first, last)
	}
}

// write shows what was removed, and what is left to do.
func (d *dropped) write(w io.Writer) {
	verb := "removed"
	if d.DryRun || d.Event == "" {
		verb = "to be removed"
	}
	if !d.Verified {
		fmt.Fprintf(w, "its recovery is not verified: %s%s\n", d.Why, spelled(d.Lost))
	}
	if len(d.Removed) > 0 {
		fmt.Fprintf(w, "%s\n", d.goes())
	}
	if len(d.Removed) == 0 {
		fmt.Fprintf(w, "nothing of %s is left on any survivor\n", d.Node)
	}
	for _, r := range d.Removed {
		fmt.Fprintf(w, "%s  %s: %s %s\n", verb, r.Node, r.Kind, r.Name)
	}
	for _, r := range d.Left {
		fmt.Fprintf(w, "left     %s: slot %s, which is unused; if it belonged to %s, remove it with --slot %s/%s\n", r.Node, r.Name, d.Node, r.Node, r.Name)
	}
	if d.Event != "" {
		fmt.Fprintf(w, "event node.dropped: %s\n", d.Event)
	}
	if d.quorum {
		fmt.Fprintf(w, "if you ever use the server of %s on its own, its commits will hang until you run this on it: %s\n", d.Node,
			"ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()")
	}
	fmt.Fprintf(w, "then remove %s (node %s) from the file and reload the agents\n", d.Lines, d.Node)
}
