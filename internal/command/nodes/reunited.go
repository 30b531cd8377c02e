package nodes

import (
	"fmt"
	"io"
	"strings"

	"healer/internal/merge"
	"healer/topology"
)

// reunited is what `healer node readmit` has done with a node whose history is not that of the others.
type reunited struct {
	// Why says in what the histories differ.
	Why string `json:"why"`
	// Steps are what is done.
	Steps []string `json:"steps"`
	merge.Report
	Sequences []sequenceSet `json:"sequences,omitempty"`
	Notes     []string      `json:"notes,omitempty"`
	// Saved says where the versions of rows are that were replaced.
	Saved *topology.Repair `json:"saved,omitempty"`
	// Verified is true if all rows are equal and changes pass over every link.
	Verified bool   `json:"verified"`
	Event    string `json:"event,omitempty"`
}

// write shows what was done, or would be.
func (d *reunited) write(w io.Writer, node string) error {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n", d.Why)
	if !d.Verified {
		for _, s := range d.Steps {
			fmt.Fprintf(&b, "  %s\n", s)
		}
		b.WriteString(d.Text(node))
		_, err := io.WriteString(w, b.String())
		return err
	}
	b.WriteString(d.Text(node))
	if d.Saved != nil {
		fmt.Fprintln(&b, d.Saved.Note())
	}
	for _, s := range d.Sequences {
		fmt.Fprintf(&b, "sequence %s gives %d next\n", s.Sequence, s.Next)
	}
	for _, n := range d.Notes {
		fmt.Fprintf(&b, "note: %s\n", n)
	}
	fmt.Fprintf(&b, "%s; %s is back; event node.rejoined: %s\n", d.Verdict(), node, d.Event)
	_, err := io.WriteString(w, b.String())
	return err
}
