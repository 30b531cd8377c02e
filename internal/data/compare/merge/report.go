package merge

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
)

// The maximum number of list entries in a Report, in its text, and in the message of a fault.
const mostListed, mostShown, inFaults = 10_000, 20, 3

// Report is what a Reconciliation has found and done.
type Report struct {
	// Lacks is the commit time of the first transaction that the node lacked. Wrote is that of the node's first transaction
	// that the others lacked. Each is nil if there is none, or it is unknown.
	Lacks *time.Time `json:"lacks_since,omitempty"`
	Wrote *time.Time `json:"wrote_since,omitempty"`
	// RowsCompared is how many rows the survey has read. FromLogs counts the tables in which only the rows changed according
	// to the WAL were read.
	RowsCompared int64 `json:"rows_compared"`
	FromLogs     int   `json:"tables_from_logs"`
	// Planned is what a dry run expects, by table. Repaired is what was done, by node.
	Planned  map[string]Planned `json:"planned,omitempty"`
	Repaired map[string]Change  `json:"repaired"`
	// These count rows by table: those about which a person has to decide, those whose repair rests on an
	// assumption, and those that stay different because not all operations are published.
	Undecided map[string]int `json:"undecided,omitempty"`
	Assumed   map[string]int `json:"assumed,omitempty"`
	Left      map[string]int `json:"left_alone,omitempty"`
	// Hazards lists the places where the histories are incompatible. Chosen counts the rows that the choice of a side has changed.
	Hazards []Hazard `json:"hazards,omitempty"`
	Chosen  int      `json:"rows_chosen,omitempty"`
	// Contested counts the rows that both sides have changed; Conflicts lists them, with the version that was kept.
	Contested int                  `json:"rows_contested,omitempty"`
	Conflicts []rowsync.Difference `json:"conflicts,omitempty"`
	// Replaced is where the other versions of these rows are.
	Replaced *replacedRows `json:"replaced_rows,omitempty"`
	Partial  []Partial     `json:"partial_transactions,omitempty"`
	// Notes are for the caller to show with its own.
	Notes []string `json:"-"`
	// repair is the ID under which replaced versions are saved.
	repair string
}

// Change counts repaired rows.
type Change struct {
	Added    int64 `json:"added"`
	Replaced int64 `json:"replaced"`
	Deleted  int64 `json:"deleted"`
}

// with counts one more row, by whether it existed before and does afterwards.
func (c Change) with(before, after bool) Change {
	switch {
	case !after:
		c.Deleted++
	case !before:
		c.Added++
	default:
		c.Replaced++
	}
	return c
}

func (c Change) String() string {
	return fmt.Sprintf("%d rows added, %d replaced, %d deleted", c.Added, c.Replaced, c.Deleted)
}

// Planned is what would change in a table on the returned node and on the others.
type Planned struct {
	Node      Change `json:"node"`
	Others    Change `json:"others"`
	Contested int    `json:"contested"`
}

// Row names a row; Key is empty if its table has none.
type Row struct {
	Table string   `json:"table"`
	Key   []string `json:"key,omitempty"`
}

func (r Row) String() string {
	if r.Key == nil {
		return "a row of " + r.Table
	}
	return r.Table + " (" + strings.Join(r.Key, ", ") + ")"
}

// Hazard is a row on Node that would be inconsistent with another row after reconciling.
type Hazard struct {
	// Kind is other_parent, orphan or duplicate.
	Kind       string `json:"kind"`
	Constraint string `json:"constraint"`
	Node       string `json:"node"`
	Row        Row    `json:"row"`
	Other      Row    `json:"other"`
}

func (h Hazard) String() string {
	switch h.Kind {
	case otherParent:
		return fmt.Sprintf("%s on %s would reference the wrong parent row, because each side has inserted its own %s", h.Row, h.Node, h.Other)
	case orphan:
		return fmt.Sprintf("%s on %s would lose its parent %s", h.Row, h.Node, h.Other)
	default:
		return fmt.Sprintf("%s on %s has the same value in %s as %s on the other nodes", h.Row, h.Node, h.Constraint, h.Other)
	}
}

// Partial is a transaction of which some changes are kept and others lost. Rows lists the first of the lost ones.
type Partial struct {
	Author string    `json:"author"`
	At     time.Time `json:"at"`
	Kept   int       `json:"kept"`
	Lost   int       `json:"lost"`
	Rows   []Row     `json:"rows"`
}

func (p Partial) String() string {
	return fmt.Sprintf("the transaction that %s committed at %s is kept only in part: %d of its %d rows lose a conflict, such as %s",
		p.Author, p.At.Format(time.RFC3339Nano), p.Lost, p.Lost+p.Kept, p.Rows[0])
}

// Text is the report for people, without the notes.
func (r Report) Text(node string) string {
	var b strings.Builder
	if r.Lacks != nil {
		fmt.Fprintf(&b, "%s lacked transactions committed since %s\n", node, r.Lacks.Format(time.RFC3339Nano))
	}
	if r.Wrote != nil {
		fmt.Fprintf(&b, "the other nodes lacked transactions that %s had committed since %s\n", node, r.Wrote.Format(time.RFC3339Nano))
	}
	for _, table := range slices.Sorted(maps.Keys(r.Planned)) {
		p := r.Planned[table]
		fmt.Fprintf(&b, "%s would change on %s: %s; on the other nodes: %s; %d were changed on both sides\n", table, node, p.Node, p.Others, p.Contested)
	}
	each(&b, r.Repaired, "%s: %v")
	each(&b, r.Undecided, "%s: %v rows are undecided")
	each(&b, r.Assumed, "%s: the repair of %v rows rests on an assumption, because no WAL shows what happened to them")
	each(&b, r.Left, "%s: %v rows differ and are left alone, because not all operations of the table are published")
	first(&b, r.Hazards, len(r.Hazards), "rows cannot be reconciled", Hazard.String)
	if r.Chosen > 0 {
		fmt.Fprintf(&b, "--keep has resolved that by changing %d rows; to reverse it: healer repairs undo %s --dry-run --reason %s\n", r.Chosen, r.repair, conflict.KeptSide)
	}
	first(&b, r.Conflicts, r.Contested, "rows were written on both sides", func(c rowsync.Difference) string {
		kept := "the version of " + c.Winner
		if c.Winner == "" {
			kept = "the deletion"
		}
		return fmt.Sprintf("written on both sides: %s, %s wins", Row{c.Table, c.Key}, kept)
	})
	first(&b, r.Partial, len(r.Partial), "transactions are kept only in part", Partial.String)
	if r.Replaced != nil && r.Replaced.Rows > 0 {
		fmt.Fprintf(&b, "the replaced versions of %d rows are saved in %s\n", r.Replaced.Rows, r.Replaced.File)
	}
	return b.String()
}

// each writes a line for each name and its value.
func each[V any](b *strings.Builder, all map[string]V, format string) {
	for _, name := range slices.Sorted(maps.Keys(all)) {
		fmt.Fprintf(b, format+"\n", name, all[name])
	}
}

// first writes the beginning of a list, and how many more there are.
func first[T any](b *strings.Builder, list []T, count int, what string, line func(T) string) {
	for _, item := range list[:min(len(list), mostShown)] {
		fmt.Fprintln(b, line(item))
	}
	if count > mostShown {
		fmt.Fprintf(b, "%d more %s: -o json lists up to %d\n", count-mostShown, what, mostListed)
	}
}

// Verdict summarises a finished reconciliation in a few words.
func (r Report) Verdict() string {
	said := fmt.Sprintf("%d rows compared", r.RowsCompared)
	if r.FromLogs > 0 {
		said += fmt.Sprintf(" (in %d tables only the rows written since the nodes diverged)", r.FromLogs)
	}
	if len(r.Left) > 0 {
		return said + ", and some still differ in " + strings.Join(slices.Sorted(maps.Keys(r.Left)), ", ")
	}
	return said + ", all equal"
}

// Lossy reports whether any row versions that clients had committed lost to those of the other side.
func (r Report) Lossy() bool { return r.Contested+r.Chosen > 0 }
