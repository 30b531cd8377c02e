package nodes

import (
	"fmt"
	"io"
	"strings"

	"healer/internal/data/compare/merge"
	"healer/internal/data/sequences"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

// reunited is what `healer node readmit` has done with a node whose history is not that of the others.
type reunited struct {
	// Why says in what the histories differ.
	Why string `json:"why"`
	// Steps are what is done.
	Steps []string `json:"steps"`
	merge.Report
	Sequences []sequences.Set `json:"sequences,omitempty"`
	Notes     []string        `json:"notes,omitempty"`
	// Saved says where the versions of rows are that were replaced.
	Saved *topology.Repair `json:"saved,omitempty"`
	// Verified is true if all rows are equal and changes pass over every link.
	Verified bool   `json:"verified"`
	Event    string `json:"event,omitempty"`

	back bool
}

func reunitedOf(p planner.Plan, r member.Report) *reunited {
	node, peers := p.Node, strings.Join(p.Survivors, " and ")
	return &reunited{Why: p.Because, Report: r.Reconciled, Sequences: r.Sequences, Notes: r.Notes, Saved: r.Saved, Steps: []string{
		fmt.Sprintf("stop replication between %s and %s until all rows are equal", node, peers),
		fmt.Sprintf("merge the rows: %s gets the changes that it has missed, and the others get the new writes of %s; of two versions of a row, the later wins", node, node),
		fmt.Sprintf("advance the sequences of %s past the values in use", node),
		fmt.Sprintf("create new slots, and restart replication between %s and %s from them", node, peers),
		"compare the rows that were written meanwhile, check that changes replicate in both directions, and rejoin " + node,
	}}
}

// write shows what was done, or would be.
func (d *reunited) write(w io.Writer, node string) {
	fmt.Fprintf(w, "%s\n", d.Why)
	if !d.back {
		for _, s := range d.Steps {
			fmt.Fprintf(w, "  %s\n", s)
		}
	}
	d.findings(w, node)
	if d.back {
		fmt.Fprintf(w, "%s; %s is back; event node.rejoined: %s\n", d.Verdict(), node, d.Event)
	}
}

// findings shows what was found and changed, also by a run that has stopped.
func (d *reunited) findings(w io.Writer, node string) {
	fmt.Fprint(w, d.Text(node))
	if d.Saved != nil {
		fmt.Fprintln(w, d.Saved.Note())
	}
	writeRemarks(w, d.Sequences, d.Notes)
}
