package recovery

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/command/cli"
	"healer/topology"
)

// held is a slot with its node.
type held struct {
	Node string `json:"node"`
	topology.Slot
}

// SlotsCommand is `healer slots`.
func SlotsCommand(check config.DSNCheck) *cobra.Command {
	cmd := cli.Parent("slots", "List replication slots; copy, advance or drop Healer's own", cli.NoArgs)
	cmd.AddCommand(listCommand(check), cloneCommand(check), advanceCommand(check), dropCommand(check))
	return cmd
}

// slotList is the JSON result of `healer slots list`.
type slotList struct {
	Slots []held `json:"slots"`
	// Silent are the nodes that did not answer, with the reason.
	Silent map[string]string `json:"silent"`
}

func listCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List the logical slots of all nodes",
		Example: "  healer slots list --config healer.yaml --all",
		Long: strings.TrimSpace(`
List the logical slots in the nodes' databases: Healer's recovery, seed and clone slots, the
slots of the mesh's subscriptions, and with --all any others. The confirmed and restart
positions are LSNs in the WAL of the node that has the slot.`),
		Args: cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	node := cmd.Flags().StringP("node", "n", "", "the slots of this `NODE` only")
	all := cmd.Flags().Bool("all", false, "slots of others too")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, func(m *cluster) error {
			if *node == "" {
				return nil
			}
			return m.known("node", *node)
		}, func(m *cluster) error {
			obs := m.observe(cmd.Context())
			l := slotList{Slots: []held{}, Silent: map[string]string{}}
			for _, n := range obs.Nodes {
				if *node != "" && n.Name != *node {
					continue
				}
				if !n.Reachable {
					l.Silent[n.Name] = n.Problem
				}
				for _, s := range n.Slots {
					if *all || s.Kind != topology.SlotForeign {
						l.Slots = append(l.Slots, held{n.Name, s})
					}
				}
			}
			slices.SortFunc(l.Slots, func(a, b held) int {
				return cmp.Or(strings.Compare(a.Node, b.Node), strings.Compare(string(a.Kind), string(b.Kind)), strings.Compare(a.Name, b.Name))
			})
			if err := cli.Show(cmd.OutOrStdout(), f.output, l, l.table); err != nil {
				return err
			}
			for _, name := range slices.Sorted(maps.Keys(l.Silent)) {
				return codes.New("node_unreachable").On(name).Transient().
					Remedy("check that the server is running and accepts the dsn in the configuration file").
					Errorf("cannot read the replication slots: %s", l.Silent[name])
			}
			return nil
		})
	}
	return cmd
}

func (l slotList) table(w io.Writer) {
	var t cli.Table
	t.Row("NODE", "SLOT", "KIND", "FOR", "OF", "ACTIVE", "CONFIRMED", "RESTART", "RETAINED", "WAL")
	for _, s := range l.Slots {
		t.Row(s.Node, s.Name, s.Kind, orDash(s.To), orDash(s.Origin), yes(s.Active), s.Confirmed, s.Restart,
			fmt.Sprintf("%d B", s.RetainedBytes), orDash(s.WALStatus))
	}
	fmt.Fprint(w, &t)
}

func orDash(s string) string {
	return cmp.Or(s, "-")
}

// done is what a command did to a slot, or would do.
type done struct {
	Node   string `json:"node"`
	Slot   string `json:"slot"`
	Did    string `json:"did"`
	DryRun bool   `json:"dry_run"`
	// From and To are the slot's positions before and after a move.
	From topology.LSN `json:"from,omitempty"`
	To   topology.LSN `json:"to,omitempty"`
	Note string       `json:"note,omitempty"`
}

func (d done) table(w io.Writer) {
	if d.DryRun {
		fmt.Fprint(w, "would have: ")
	}
	fmt.Fprintf(w, "%s on %s: %s\n", d.Slot, d.Node, d.Did)
	if d.Note != "" {
		fmt.Fprintln(w, d.Note)
	}
}

// slotOf finds a slot of a node.
func slotOf(obs topology.Observation, node, name string) (topology.Slot, error) {
	n, _ := obs.Node(node)
	if !n.Reachable {
		return topology.Slot{}, codes.New("node_unreachable").On(node).Transient().
			Remedy("check that the server is running and accepts the dsn in the configuration file").
			Errorf("%s", n.Problem)
	}
	i := slices.IndexFunc(n.Slots, func(s topology.Slot) bool { return s.Name == name })
	if i < 0 {
		return topology.Slot{}, codes.New("slot_missing").On(node).
			Remedy("healer slots list --all shows the existing slots").
			Errorf("there is no logical slot %q in database %s", name, n.Database)
	}
	return n.Slots[i], nil
}
