package nodes

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/planner"
)

func rebuildCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rebuild NAME", Short: "Refill an emptied or replaced node from another node",
		Long: strings.TrimSpace(`
Refill an emptied or replaced server from another node while writes continue, create its
subscriptions in both directions, compare all tables, and let it rejoin. The server must run
at the node's DSN, with the same database and settings as the others. Applications must not
write to it before it has rejoined.

The source briefly stops applying changes from other nodes while the snapshot is taken, and
catches up afterwards. If the command is killed, run it again: it starts over, or continues
if all rows had been copied.

Sequences that are owned by columns of the copied tables are advanced past the values in
those tables, each within the node's own series of numbers. Other sequences are only listed.`),
		Example: "  healer node rebuild n1 --config healer.yaml --dry-run\n  healer node rebuild n1 --config healer.yaml --schema-prepared --yes",
		Args:    oneNode(),
	}
	c, o, f := commonFlags(cmd, check), fillFlags(cmd), cmd.Flags()
	f.BoolVar(&o.fill.Wipe, "wipe", false, "empty the node's tables first: rows that it alone has are lost")
	f.BoolVar(&o.asked.Force, "force", false, "go on although the node's recovery is not verified")
	f.StringArrayVar(&o.asked.Slots, "slot", nil, "drop this slot of a survivor, which fed the node before: `NODE/SLOT`")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		o.node = args[0]
		return c.rebuild(cmd, o)
	}
	return cmd
}

// checkNamed refuses a mistyped --from or --slot at once. The plan would come only after the wait for other runs, and might advise --force first.
func (m *observed) checkNamed(o *fillOptions) error {
	others := slices.DeleteFunc(m.Config.Names(), func(n string) bool { return n == o.node })
	if from := o.asked.From; from != "" && !slices.Contains(others, from) {
		return codes.New(string(planner.NodeUnknown)).Remedyf("name one of %s", strings.Join(others, ", ")).
			Errorf("--from %s: not one of the other nodes of the cluster", from)
	}
	for _, name := range o.asked.Slots {
		if node, slot, _ := strings.Cut(name, "/"); slot == "" || !slices.Contains(others, node) {
			return codes.New(string(planner.SlotUnknown)).
				Remedyf("name it as NODE/SLOT, where NODE is one of %s", strings.Join(others, ", ")).
				Errorf("--slot %s: not a slot on one of the other nodes of the cluster", name)
		}
	}
	return nil
}

func (c *common) rebuild(cmd *cobra.Command, o *fillOptions) error {
	if err := o.check(); err != nil {
		return cli.Usage(cmd, err)
	}
	m, err := c.open(cmd)
	if err != nil {
		return err
	}
	defer m.Close()
	if err := m.checkNamed(o); err != nil {
		return err
	}
	takenBack, err := m.awaitTurn(cmd, o.node, o.catchUp, o.dryRun)
	if err != nil {
		return err
	}
	if takenBack && !o.asked.Force && !o.fill.Wipe {
		r := &rebuilt{Node: o.node, Steps: []string{}, Joined: true}
		return c.show(cmd, r)
	}
	job, found, err := m.planFill(cmd, planner.Rebuild, o)
	if err != nil {
		return err
	}
	r := rebuiltOf(job, found)
	if o.dryRun {
		return c.show(cmd, r)
	}
	if !o.yes {
		if err := m.confirm(cmd, o.node, "This cannot be undone.", r.write); err != nil {
			return err
		}
	}
	r, err = m.fill(cmd, job, found, !o.yes)
	if err != nil {
		return err
	}
	return c.show(cmd, r)
}
