package rowsync

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/topology"
)

// Result is the result of the whole comparison in one word.
type Result string

// The results. If a difference was found, the result is Differ even if something else was not
// compared.
const (
	Equal      Result = "equal"
	Differ     Result = "differ"
	Incomplete Result = "incomplete"
)

// Report is what a comparison has found.
type Report struct {
	Cluster string   `json:"cluster"`
	Nodes   []string `json:"nodes"`
	// Repair is true if differences were to be repaired.
	Repair  bool      `json:"repair"`
	Result  Result    `json:"result"`
	Started time.Time `json:"started"`
	Seconds float64   `json:"seconds"`
	// Rows is how many rows were compared. For each table it counts the node that has the most.
	Rows int64 `json:"rows"`
	// Differing counts the rows that differed, including those in Repaired.
	Differing int64 `json:"differing"`
	Repaired  int64 `json:"repaired"`
	// Unsettled counts the rows that were written too often to be compared.
	Unsettled int64 `json:"unsettled"`
	// Undecided counts the differing rows for which nothing shows which version wins. Assumed counts those whose repair is, or
	// would be, based on an assumption.
	Undecided int64 `json:"undecided,omitempty"`
	Assumed   int64 `json:"assumed,omitempty"`
	// Partial is true if there are differences that are not in the list, or may be.
	Partial bool    `json:"partial"`
	Tables  []Table `json:"tables"`
	// Differences are ordered by table, and by key within each batch.
	Differences []Difference `json:"differences"`
	Notes       []string     `json:"notes,omitempty"`
}

// LastBy counts the listed differences in which a write from the given origin won, and those in which a deletion won.
func (r Report) LastBy(author string) (written, deleted int) {
	for _, d := range r.Differences {
		i := slices.IndexFunc(d.Versions, func(v Version) bool { return v.Node == d.Winner })
		switch {
		case len(d.Losers) == 0:
		case d.Winner == "":
			deleted++
		case i >= 0 && d.Versions[i].Author == author:
			written++
		}
	}
	return written, deleted
}

// Unstamped counts the listed differences in which the node has a version without a known commit
// timestamp.
func (r Report) Unstamped(node string) (n int) {
	for _, d := range r.Differences {
		if slices.ContainsFunc(d.Versions, func(v Version) bool { return v.Node == node && v.Copies > 0 && v.At == nil }) {
			n++
		}
	}
	return n
}

// Table is the result for one table.
type Table struct {
	Table  string   `json:"table"`
	Method Method   `json:"method,omitempty"`
	Key    []string `json:"key,omitempty"`
	// Rows has the number of rows read on each node that has the table.
	Rows map[string]int64 `json:"rows,omitempty"`
	// LeftOut lists the nodes of the report on which the table was not read, because they neither send nor receive it.
	LeftOut []string `json:"left_out,omitempty"`
	// Blocks is how many buckets were compared. Unexplored is how many of them differ but were not read row by row, because
	// enough differences had been found.
	Blocks     int64 `json:"blocks"`
	Unexplored int64 `json:"unexplored,omitempty"`
	Differing  int64 `json:"differing"`
	Repaired   int64 `json:"repaired"`
	Unsettled  int64 `json:"unsettled"`
	Undecided  int64 `json:"undecided,omitempty"`
	Assumed    int64 `json:"assumed,omitempty"`
	// Listed is how many of its rows are in the list of differences.
	Listed int64 `json:"listed"`
	// Problem is why the table was not compared, or not completely. ProblemOn is the node that has raised it, if one has.
	Problem   string `json:"problem,omitempty"`
	ProblemOn string `json:"-"`
	// Migrated says that the problem is a schema change during the comparison, which the next one need not have.
	Migrated bool     `json:"-"`
	Notes    []string `json:"notes,omitempty"`
}

// Difference is one row that is not the same everywhere.
type Difference struct {
	Table string `json:"table"`
	// Key is the row's key, in the order of the table's; Row is the shortened row itself, in a
	// table without a key.
	Key   []string `json:"key,omitempty"`
	Row   string   `json:"row,omitempty"`
	State string   `json:"state"`
	// Versions has the row on each node.
	Versions []Version `json:"versions"`
	// Winner is the node whose version wins, Losers those that a repair writes to. Without a winner
	// the row is deleted on the losers.
	Winner string   `json:"winner,omitempty"`
	Losers []string `json:"losers,omitempty"`
	// Reason says why the winner wins. For an undecided row there are no losers, and Reason says why it is undecided.
	Reason conflict.Reason `json:"reason,omitempty"`
	// Problem is why a repair was refused. ProblemOn is the node that has refused it, if one has.
	Problem   string `json:"problem,omitempty"`
	ProblemOn string `json:"-"`
}

// Version is a row on one node.
type Version struct {
	Node string `json:"node"`
	// Copies is how many times the node has the row; 0 or 1 in a table with a key.
	Copies int64 `json:"copies"`
	// Digest identifies the content; it can only be compared for equality.
	Digest string `json:"digest,omitempty"`
	// Author and At are the origin and commit time of the row; empty if they are unknown.
	Author string     `json:"author,omitempty"`
	At     *time.Time `json:"at,omitempty"`
	// Undated is true if Author and At may not be those of a real write, which may have been earlier and from another node.
	Undated bool `json:"undated,omitempty"`
}

func newReport(o Options, nodes []string, began time.Time) Report {
	return Report{Cluster: o.Cluster, Nodes: nodes, Repair: o.Repair, Started: began.UTC(), Tables: []Table{}, Differences: []Difference{}}
}

// count adds a row that was not equal to the table's figures.
func (t *Table) count(d Difference) {
	switch bykey.RowState(d.State) {
	case bykey.RowUnsettled:
		t.Unsettled++
	case bykey.RowRepaired:
		t.Repaired++
		t.Differing++
	default:
		t.Differing++
	}
	if d.Reason.Undecided() {
		t.Undecided++
	} else if d.Reason.Assumed() && d.Problem == "" {
		t.Assumed++
	}
}

// list adds a row to the differences, unless most rows of its table are already listed.
func (r *Report) list(t *Table, d Difference, most int) {
	if t.Listed < int64(most) {
		r.Differences = append(r.Differences, d)
		t.Listed++
	}
}

// end completes the report of a comparison that has ended with err.
func (r *Report) end(err error) {
	r.Seconds = time.Since(r.Started).Seconds()
	r.conclude()
	if err != nil && r.Result == Equal {
		r.Result = Incomplete
	}
}

// conclude adds up the tables' counts to the totals of the report.
func (r *Report) conclude() {
	wanting := len(r.Tables) == 0
	for i := range r.Tables {
		t := &r.Tables[i]
		var rows int64
		for _, n := range t.Rows {
			rows = max(rows, n)
		}
		r.Rows += rows
		r.Differing += t.Differing
		r.Repaired += t.Repaired
		r.Unsettled += t.Unsettled
		r.Undecided += t.Undecided
		r.Assumed += t.Assumed
		r.Partial = r.Partial || t.Partial()
		wanting = wanting || t.Problem != "" || t.Unsettled > 0 || t.Unexplored > 0
	}
	switch {
	case r.Differing > r.Repaired:
		r.Result = Differ
	case wanting:
		r.Result = Incomplete
	default:
		r.Result = Equal
	}
}

// Partial reports whether there are, or may be, differences that are not listed.
func (t *Table) Partial() bool {
	return t.Unexplored > 0 || t.Listed < t.Differing+t.Unsettled
}

// RowVersions returns the versions in the form of package bykey.
func (d Difference) RowVersions() (out []bykey.RowVersion) {
	for _, v := range d.Versions {
		version := bykey.RowVersion{Node: v.Node, Present: v.Copies > 0, Digest: v.Digest, Author: v.Author, Undated: v.Undated}
		if v.At != nil {
			version.At = *v.At
		}
		out = append(out, version)
	}
	return out
}

// undecidedShown is the number of rows whose versions UndecidedRows describes.
const undecidedShown = 3

// UndecidedRows returns the fault for a report with undecided rows. flags are the flags with which healer verify can resolve
// them. If it is empty, flags for the report's nodes and the affected tables are used.
func (r Report) UndecidedRows(flags string) *topology.Fault {
	var examples []string
	for _, d := range r.Differences {
		if d.Reason.Undecided() && len(examples) < undecidedShown {
			examples = append(examples, d.Table+"("+strings.Join(d.Key, ", ")+"): "+bykey.Describe(d.Reason, d.RowVersions()))
		}
	}
	if r.Repaired > 0 {
		examples = append(examples, fmt.Sprintf("%d other rows were repaired, %d of them on an assumption", r.Repaired, r.Assumed))
	}
	var tables []string
	for _, t := range r.Tables {
		if t.Undecided > 0 {
			tables = append(tables, t.Table)
		}
	}
	fault := bykey.Undecided(int(r.Undecided), examples, cmp.Or(flags, bykey.Scope(r.Nodes, tables)))
	if i := slices.IndexFunc(r.Differences, func(d Difference) bool { return d.Reason == conflict.SharedSequence }); i >= 0 {
		d := r.Differences[i]
		fault.Err = fmt.Errorf("%w; %s(%s): %s", fault.Err, d.Table, strings.Join(d.Key, ", "), d.Problem)
		bykey.HintAtRenumbering(fault)
	}
	return fault
}
