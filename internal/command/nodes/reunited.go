package nodes

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/compare"
	"healer/topology"
)

// reunited is what `healer node readmit` has done with a node whose history is not that of the others.
type reunited struct {
	// Why says in what the histories differ.
	Why string `json:"why"`
	// Steps are what is done.
	Steps []string `json:"steps"`
	// Lacks is when the first transaction was committed that the node lacked, Wrote when its own
	// first one that the others lacked; empty if there is none, or it is not known.
	Lacks *time.Time `json:"lacks_since,omitempty"`
	Wrote *time.Time `json:"wrote_since,omitempty"`
	// RowsCompared is how many rows were compared in the end; Repaired counts, by node, the rows that
	// it was given, that were replaced, and that were deleted there.
	RowsCompared int64             `json:"rows_compared"`
	Repaired     map[string]change `json:"repaired"`
	// Conflicts are the rows that were written on both sides, with the version that was kept.
	Conflicts []compare.Difference `json:"conflicts,omitempty"`
	// Replaced is where the other versions of these rows are.
	Replaced  *replacedRows `json:"replaced_rows,omitempty"`
	Sequences []sequenceSet `json:"sequences,omitempty"`
	Notes     []string      `json:"notes,omitempty"`
	// Saved says where the versions of rows are that were replaced.
	Saved *topology.Repair `json:"saved,omitempty"`
	// Verified is true if all rows are equal and changes pass over every link.
	Verified bool   `json:"verified"`
	Event    string `json:"event,omitempty"`
}

// change counts repaired rows.
type change struct {
	Added    int64 `json:"added"`
	Replaced int64 `json:"replaced"`
	Deleted  int64 `json:"deleted"`
}

// shownConflicts is how many rows are shown that were written on both sides.
const shownConflicts = 20

// write shows what was done, or would be.
func (d *reunited) write(w io.Writer, node string) error {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n", d.Why)
	if !d.Verified {
		for _, s := range d.Steps {
			fmt.Fprintf(&b, "  %s\n", s)
		}
		_, err := io.WriteString(w, b.String())
		return err
	}
	for _, t := range []struct {
		at   *time.Time
		what string
	}{{d.Lacks, node + " lacked what was committed from %s on\n"}, {d.Wrote, "the others lacked what " + node + " had written from %s on\n"}} {
		if t.at != nil {
			fmt.Fprintf(&b, t.what, t.at.Format(time.RFC3339Nano))
		}
	}
	for _, n := range slices.Sorted(maps.Keys(d.Repaired)) {
		c := d.Repaired[n]
		fmt.Fprintf(&b, "%s: %d rows added, %d replaced, %d deleted\n", n, c.Added, c.Replaced, c.Deleted)
	}
	for i, c := range d.Conflicts {
		if i == shownConflicts {
			fmt.Fprintf(&b, "%d more rows were written on both sides: -o json lists them\n", len(d.Conflicts)-i)
			break
		}
		kept := "the version of " + c.Winner
		if c.Winner == "" {
			kept = "the deletion"
		}
		fmt.Fprintf(&b, "written on both sides: %s (%s), %s stands\n", c.Table, strings.Join(c.Key, ", "), kept)
	}
	if d.Replaced != nil && d.Replaced.Rows > 0 {
		fmt.Fprintf(&b, "the other versions of %d rows are in %s\n", d.Replaced.Rows, d.Replaced.File)
	}
	if d.Saved != nil {
		fmt.Fprintln(&b, d.Saved.Note())
	}
	for _, s := range d.Sequences {
		fmt.Fprintf(&b, "sequence %s gives %d next\n", s.Sequence, s.Next)
	}
	for _, n := range d.Notes {
		fmt.Fprintf(&b, "note: %s\n", n)
	}
	fmt.Fprintf(&b, "%d rows compared, all equal; %s is back; event node.rejoined: %s\n", d.RowsCompared, node, d.Event)
	_, err := io.WriteString(w, b.String())
	return err
}
