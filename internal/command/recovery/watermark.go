package recovery

import (
	"cmp"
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
	"healer/topology"
)

// watermarks is the JSON result of `healer recovery watermark`.
type watermarks struct {
	Origin string `json:"origin"`
	// Min and Max are the lowest and the highest progress of a survivor; Max is the watermark once
	// all are fenced off.
	Min    topology.LSN `json:"min"`
	Max    topology.LSN `json:"max"`
	Final  bool         `json:"final"`
	Nodes  []reached    `json:"nodes"`
	Silent []string     `json:"silent"`
}

// reached is the progress of one survivor.
type reached struct {
	Node     string       `json:"node"`
	Progress topology.LSN `json:"progress"`
	// Behind is how many bytes of the origin's log it lacks up to Max.
	Behind uint64 `json:"behind_bytes"`
	Source bool   `json:"source"`
	Fenced bool   `json:"fenced"`
	// Committed is when the origin committed the last transaction that it has; zero if that is too long ago.
	Committed time.Time `json:"committed,omitzero"`
}

func watermarkCommand(check config.DSNCheck) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "watermark --failed NODE",
		Short:   "Show how far each node has applied a lost node's transactions",
		Example: "  healer recovery watermark --config healer.yaml --failed n1",
		Long: strings.TrimSpace(`
Show the last transaction from the node that each other node has applied, by its commit LSN
on that node and its commit time. The output also has the lowest and the highest of these,
and the nodes that could be the source of a recovery.

The command reads the servers directly and needs no agent. Until the node is fenced, the
positions may still advance.`),
		Args: cli.NoArgs,
	}
	f := flagsOf(cmd, check)
	failed := cmd.Flags().String("failed", "", "the `NODE` that is lost, or might be")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return f.run(cmd, func(m *cluster) error { return m.known("failed", *failed) }, func(m *cluster) error {
			obs := m.observe(cmd.Context())
			w := watermarksOf(obs, *failed)
			if len(w.Nodes) == 0 {
				return codes.New("no_survivors").Transient().
					Errorf("found no subscription to %s on the nodes that can be reached", *failed)
			}
			m.addCommitTimes(cmd.Context(), w, obs)
			return cli.Show(cmd.OutOrStdout(), f.output, w, w.table)
		})
	}
	return cmd
}

// addCommitTimes leaves out a time that cannot be read: only the positions decide.
func (m *cluster) addCommitTimes(ctx context.Context, w watermarks, obs topology.Observation) {
	for i, r := range w.Nodes {
		n, _ := obs.Node(r.Node)
		sub, _ := n.From(w.Origin)
		if at, err := m.Engine.LastCommit(ctx, r.Node, sub); err == nil {
			w.Nodes[i].Committed = at.UTC()
		}
	}
}

func watermarksOf(obs topology.Observation, origin string) watermarks {
	w := watermarks{Origin: origin, Final: true, Nodes: []reached{}, Silent: []string{}}
	for _, n := range obs.Nodes {
		sub, ok := n.From(origin)
		switch {
		case n.Name == origin:
			continue
		case !n.Reachable:
			w.Silent = append(w.Silent, n.Name)
			continue
		case !ok || n.InRecovery:
			continue
		}
		_, marked := n.FenceOf(origin)
		fenced := marked && !sub.Enabled && sub.Worker == topology.WorkerNone
		w.Nodes = append(w.Nodes, reached{Node: n.Name, Progress: sub.Progress, Fenced: fenced})
		w.Final = w.Final && fenced
		w.Max = max(w.Max, sub.Progress)
	}
	w.Min = w.Max
	for i := range w.Nodes {
		r := &w.Nodes[i]
		w.Min = min(w.Min, r.Progress)
		r.Behind, r.Source = uint64(w.Max-r.Progress), r.Progress == w.Max
	}
	slices.SortStableFunc(w.Nodes, func(a, b reached) int {
		return cmp.Or(cmp.Compare(b.Progress, a.Progress), strings.Compare(a.Node, b.Node))
	})
	return w
}

func (w watermarks) table(out io.Writer) {
	state := "final: every survivor is fenced off"
	if !w.Final {
		state = "may still grow: not every survivor is fenced off"
	}
	fmt.Fprintf(out, "%s: least %s, greatest %s (%s)\n", w.Origin, w.Min, w.Max, state)
	if len(w.Silent) > 0 {
		fmt.Fprintf(out, "not answering, so their progress is unknown: %s\n", strings.Join(w.Silent, ", "))
	}
	var t cli.Table
	t.Row("NODE", "PROGRESS", "BEHIND", "SOURCE", "FENCED", "COMMITTED")
	for _, r := range w.Nodes {
		at := "unknown"
		if !r.Committed.IsZero() {
			at = r.Committed.Format(time.RFC3339Nano)
		}
		t.Row(r.Node, r.Progress, fmt.Sprintf("%d B", r.Behind), yes(r.Source), yes(r.Fenced), at)
	}
	fmt.Fprint(out, &t)
}
