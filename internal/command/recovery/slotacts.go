package recovery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/topology"
)

func cloneCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "clone --node SOURCE --for LAGGARD --failed LOST",
		Short:   "Copy the recovery slot that a node keeps for another",
		Example: "  healer slots clone --config healer.yaml --node n2 --for n3 --failed n1 --dry-run",
		Long: strings.TrimSpace(`
Copy the recovery slot that SOURCE keeps for LAGGARD, to replay the transactions of LOST.
The copy uses the plugin pgoutput. It gets the name that a recovery would give it, so a
later recovery finds it, uses it and drops it. An existing copy is kept, unless it was
advanced.`),
		Args: cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	node := cmd.Flags().StringP("node", "n", "", "the `NODE` with the slot")
	to := cmd.Flags().String("for", "", "the `NODE` that the slot is kept for")
	failed := cmd.Flags().String("failed", "", "the lost `NODE`")
	dry := cmd.Flags().Bool("dry-run", false, "say what would be done, and do nothing")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, func(m *cluster) error {
			err := errors.Join(m.known("node", *node), m.known("for", *to), m.known("failed", *failed))
			if err == nil && (*node == *to || *node == *failed || *to == *failed) {
				return errors.New("--node, --for and --failed must name three different nodes")
			}
			return err
		}, func(m *cluster) error {
			db := m.Servers[*node].Database()
			src, dst := topology.RecoverySlotName(db, *node, *to), topology.CloneSlotName(db, *node, *to, *failed)
			slot, err := slotOf(m.observe(cmd.Context()), *node, src)
			if err != nil {
				return err
			}
			d := done{Node: *node, Slot: src, Did: "copied to " + dst, DryRun: *dry, From: slot.Confirmed, To: slot.Confirmed}
			if !*dry {
				if err := m.Engine.CloneSlot(cmd.Context(), *node, src, dst); err != nil {
					return err
				}
			}
			return cli.Show(cmd.OutOrStdout(), f.output, d, d.table)
		})
	}
	return cmd
}

func advanceCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "advance --node NODE --slot NAME (--to-lsn LSN | --to-time TIME)",
		Short: "Advance one of Healer's slots",
		Long: strings.TrimSpace(`
Advance one of Healer's slots, either to an LSN or to just before the first transaction with
a commit timestamp of TIME or later. To find that transaction, the command decodes the WAL
through a temporary copy of the slot; it prints the position. A transaction that came from
another node has the timestamp of that node's clock.

This cannot be undone: the node for which the slot is kept can no longer get the skipped
transactions from it. Agents advance recovery slots as far as is safe, so to advance one
yourself you must repeat its name with --yes.`),
		Example: "  healer slots advance --config healer.yaml --node n2 --slot healer_app_clone_n2_n3_n1_c --to-time 2026-01-31T12:00:00Z --dry-run",
		Args:    cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	node := cmd.Flags().StringP("node", "n", "", "the `NODE` with the slot")
	name := cmd.Flags().String("slot", "", "the slot's `NAME`")
	lsn := cmd.Flags().String("to-lsn", "", "advance it to this `LSN` of the node's WAL")
	at := cmd.Flags().String("to-time", "", "move it before the first commit of this `TIME` (RFC 3339) or later")
	yes := cmd.Flags().String("yes", "", "the slot's `NAME` again, for a recovery slot")
	dry := cmd.Flags().Bool("dry-run", false, "say what would be done, and do nothing")
	var when time.Time
	var to topology.LSN
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, func(m *cluster) (err error) {
			switch {
			case (*lsn == "") == (*at == ""):
				return errors.New("give either --to-lsn or --to-time")
			case *name == "":
				return errors.New("--slot is missing: name a replication slot, as shown by healer slots list")
			case *lsn != "":
				to, err = topology.ParseLSN(*lsn)
			default:
				when, err = time.Parse(time.RFC3339, *at)
			}
			return errors.Join(err, m.known("node", *node))
		}, func(m *cluster) error {
			slot, err := slotOf(m.observe(cmd.Context()), *node, *name)
			if err != nil {
				return err
			}
			if err := ours(*node, slot, *yes, "move"); err != nil {
				return err
			}
			d := done{Node: *node, Slot: *name, DryRun: *dry, From: slot.Confirmed, To: to}
			if *at != "" {
				d, err = m.find(cmd.Context(), d, when)
				if err != nil {
					return err
				}
			}
			if !*dry {
				d.To, err = m.Engine.AdvanceSlot(cmd.Context(), *node, *name, d.To)
				if err != nil {
					return err
				}
			}
			d.Did = fmt.Sprintf("moved from %s to %s", d.From, max(d.From, d.To))
			return cli.Show(cmd.OutOrStdout(), f.output, d, d.table)
		})
	}
	return cmd
}

// find returns the position of the first commit at when or later.
func (m *cluster) find(ctx context.Context, d done, when time.Time) (done, error) {
	c, ok, err := m.Engine.FirstCommit(ctx, d.Node, d.Slot, when)
	switch {
	case err != nil:
		return d, err
	case !ok:
		return d, codes.New("no_such_commit").On(d.Node).Errorf("the WAL retained by slot %s has no transaction with "+
			"a commit timestamp of %s or later", d.Slot, when.Format(time.RFC3339))
	}
	d.To = c.Begin
	d.Note = fmt.Sprintf("the first transaction of %s or later commits at %s, at %s", when.Format(time.RFC3339Nano), c.Begin, c.At.UTC().Format(time.RFC3339Nano))
	return d, nil
}

// ours refuses a slot that is not Healer's, and a recovery slot whose name was not repeated.
func ours(node string, s topology.Slot, again, verb string) error {
	switch s.Kind {
	case topology.SlotClone, topology.SlotSeed, topology.SlotHistory:
		return nil
	case topology.SlotRecovery:
		if again == s.Name {
			return nil
		}
		return codes.New("not_confirmed").On(node).Remedyf("--yes %s", s.Name).
			Errorf("slot %s retains WAL that %s may need in a recovery: to %s it anyway, add --yes %[1]s",
				s.Name, s.To, verb)
	default:
		return codes.New("not_ours").On(node).Remedy("use the tool that created it").
			Errorf("slot %s was not created by Healer, so Healer will not %s it", s.Name, verb)
	}
}

func dropCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "drop --node NODE --slot NAME",
		Short:   "Drop a slot",
		Example: "  healer slots drop --config healer.yaml --node n2 --slot healer_app_clone_n2_n3_n1_c --dry-run",
		Long: strings.TrimSpace(`
Drop one of Healer's seed or clone slots. To drop a recovery slot, or a slot that is not
Healer's, you must repeat its name with --yes, because another node may need the WAL that it
retains. Agents create a new recovery slot where one is missing.`),
		Args: cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	node := cmd.Flags().StringP("node", "n", "", "the `NODE` with the slot")
	name := cmd.Flags().String("slot", "", "the slot's `NAME`")
	yes := cmd.Flags().String("yes", "", "the slot's `NAME` again, for one that may still be needed")
	dry := cmd.Flags().Bool("dry-run", false, "say what would be done, and do nothing")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, func(m *cluster) error {
			if *name == "" {
				return errors.New("--slot is missing: name a replication slot, as shown by healer slots list --all")
			}
			return m.known("node", *node)
		}, func(m *cluster) error {
			slot, err := slotOf(m.observe(cmd.Context()), *node, *name)
			if err != nil {
				return err
			}
			if err := ours(*node, slot, *yes, "drop"); err != nil && *yes != *name {
				var fault *topology.Fault
				if errors.As(err, &fault) {
					fault.Hint = "--yes " + *name + ", if nobody needs it any more"
				}
				return err
			}
			d := done{Node: *node, Slot: *name, Did: "dropped", DryRun: *dry, From: slot.Confirmed}
			if !*dry {
				if err := m.Servers[*node].DropSlot(cmd.Context(), *name, slot.Kind == topology.SlotClone); err != nil {
					return err
				}
			}
			return cli.Show(cmd.OutOrStdout(), f.output, d, d.table)
		})
	}
	return cmd
}
