package nodes

import (
	"fmt"
	"io"
	"slices"

	"healer/internal/data/sequences"
	"healer/internal/workflow"
	"healer/internal/workflow/member"
	"healer/planner"
)

// rebuilt is the result of `healer node rebuild`.
type rebuilt struct {
	Node   string `json:"node"`
	Source string `json:"source"`
	Tables int    `json:"tables"`
	// Resumed is true if the rows of an earlier run were complete.
	Resumed bool     `json:"resumed"`
	Steps   []string `json:"steps"`
	Notes   []string `json:"notes,omitempty"`
	// Joined is true if the command has only waited for another run, which took the node back.
	Joined bool `json:"joined,omitempty"`
	// Verified is true if everything is done and all rows are equal.
	Verified     bool  `json:"verified"`
	RowsCopied   int64 `json:"rows_copied"`
	RowsCompared int64 `json:"rows_compared"`
	// PauseMS is how long the source applied no changes of its peers.
	PauseMS int64 `json:"pause_ms"`
	// Sequences are those that were set, with their next values.
	Sequences []sequences.Set `json:"sequences,omitempty"`
	Event     string          `json:"event,omitempty"`
}

func rebuiltOf(job workflow.Job, r member.Report) *rebuilt {
	p := job.Plan
	out := &rebuilt{
		Node: p.Node, Source: p.Source, Tables: r.Tables, Resumed: p.Resumed, Steps: rebuildOutline(p, r.Tables, job.Member.Fill.Wipe),
		RowsCopied: r.RowsCopied, RowsCompared: r.RowsCompared, PauseMS: r.PauseMS, Sequences: r.Sequences, Notes: slices.Clone(r.Notes),
	}
	for _, s := range p.Idle {
		out.Notes = append(out.Notes, fmt.Sprintf("slot %s on %s is unused; if it belonged to %s, remove it with --slot %s/%s", s.Name, s.Node, p.Node, s.Node, s.Name))
	}
	return out
}

// rebuildOutline sums the plan up for the person who confirms it.
func rebuildOutline(p planner.Plan, count int, wipe bool) (lines []string) {
	step := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	if p.Resumed {
		step("an earlier run has already copied all rows to %s: continue from there", p.Node)
	} else {
		step("block replication from %s on %v, and drop its remaining slots and subscriptions", p.Node, p.Survivors)
		if wipe {
			step("EMPTY THE TABLES of %s: the rows that only it has are lost, and are not saved", p.Node)
		}
		step("create the schema of %s on %s if it is missing", p.Source, p.Node)
		step("create a slot for %s on every other survivor, and wait until %s has applied all earlier changes", p.Node, p.Source)
		step("briefly stop applying changes on %s to create a snapshot and a slot, then copy %d tables", p.Source, count)
		step("subscribe %s to %v, starting where the snapshot ends", p.Node, p.Survivors)
	}
	step("subscribe %v to %s", p.Survivors, p.Node)
	step("compare all rows of all nodes, advance the sequences of %s past the values in use, and rejoin it", p.Node)
	return lines
}

// write shows what was done, or would be.
func (r *rebuilt) write(w io.Writer) {
	if r.Joined {
		writeJoined(w, r.Node)
		return
	}
	fmt.Fprintf(w, "%s is filled from %s: %d tables\n", r.Node, r.Source, r.Tables)
	for _, s := range r.Steps {
		fmt.Fprintf(w, "  %s\n", s)
	}
	writeRemarks(w, r.Sequences, r.Notes)
	if r.Verified {
		fmt.Fprintf(w, "%d rows copied; %d rows compared, all equal; replication to the source was paused for %d ms; event node.rejoined: %s\n",
			r.RowsCopied, r.RowsCompared, r.PauseMS, r.Event)
	}
}

func writeRemarks(w io.Writer, set []sequences.Set, notes []string) {
	for _, s := range set {
		fmt.Fprintf(w, "the next value of sequence %s is %d\n", s.Sequence, s.Next)
	}
	for _, n := range notes {
		fmt.Fprintf(w, "note: %s\n", n)
	}
}
