package merge

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/compare"
)

// Report is what a merge has found and done.
type Report struct {
	// Lacks is when the first transaction was committed that the node lacked, Wrote when its own
	// first one that the others lacked; empty if there is none, or it is not known.
	Lacks *time.Time `json:"lacks_since,omitempty"`
	Wrote *time.Time `json:"wrote_since,omitempty"`
	// RowsCompared is how many rows were compared in the end; Repaired counts, by node, the rows that
	// it was given, that were replaced, and that were deleted there.
	RowsCompared int64             `json:"rows_compared"`
	Repaired     map[string]Change `json:"repaired"`
	// Conflicts are the rows that were written on both sides, with the version that was kept.
	Conflicts []compare.Difference `json:"conflicts,omitempty"`
	// Replaced is where the other versions of these rows are.
	Replaced *replacedRows `json:"replaced_rows,omitempty"`
	// Notes are for the caller to show with its own.
	Notes []string `json:"-"`
}

// Change counts repaired rows.
type Change struct {
	Added    int64 `json:"added"`
	Replaced int64 `json:"replaced"`
	Deleted  int64 `json:"deleted"`
}

// shownConflicts is how many rows are shown that were written on both sides.
const shownConflicts = 20

// Text is the report for people, without the notes.
func (d Report) Text(node string) string {
	var b strings.Builder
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
	return b.String()
}

// Verdict says in a few words what a finished merge has shown.
func (d Report) Verdict() string { return fmt.Sprintf("%d rows compared, all equal", d.RowsCompared) }

// Lossy reports whether versions of rows that clients had committed gave way to the other side's.
func (d Report) Lossy() bool { return len(d.Conflicts) > 0 }
