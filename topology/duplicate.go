package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// DuplicateState says how far Healer has got in resolving two rows that have the same unique value.
type DuplicateState string

// The states. If nodes have records (marks) with different states for the same two rows, the state listed first takes precedence.
const (
	// DuplicateMerging: the rows are being combined. The first is removed, and rows that reference it are moved to the second.
	DuplicateMerging DuplicateState = "merging"
	// DuplicateMerged: the rows are combined on the nodes that took part. A node that was down may still send
	// rows that reference the first.
	DuplicateMerged DuplicateState = "merged"
	// DuplicateOpen: a node has skipped one of the rows, and Healer has not decided between them yet.
	DuplicateOpen DuplicateState = "open"
	// DuplicateAsked: an operator has to choose between the rows.
	DuplicateAsked DuplicateState = "asked"
	// DuplicateWaiting: one of the rows exists only on a node that is down.
	DuplicateWaiting DuplicateState = "waiting"
	// DuplicateComparing: the rows no longer collide, but still have to be made equal on all nodes.
	DuplicateComparing DuplicateState = "comparing"
)

// Duplicate is the record on a server (a mark) of two rows that have different keys and the same unique value. Until the
// duplicate is resolved, each node keeps the row that it has, and replication continues.
type Duplicate struct {
	State DuplicateState `json:"state"`
	Table TableName      `json:"table"`
	// Columns are the key columns, and Keys their values in each row. Nodes are the nodes that the two rows came from.
	Columns []string    `json:"columns"`
	Keys    [2][]string `json:"keys"`
	Nodes   [2]string   `json:"nodes"`
	// Unique has the columns or expressions in which the rows collide.
	Unique string `json:"unique,omitempty"`
	// Referenced is set while the rows are combined. It has both rows' values in the other columns that foreign keys reference.
	Referenced map[string][2]string `json:"referenced,omitempty"`
	// Ordered is set if an operator or the configuration file has asked for the rows to be combined.
	Ordered bool `json:"ordered,omitempty"`
	// Since is set while the rows are combined: the time of the last write to the first row, in microseconds since 2000. A
	// later write to the first row is applied to the second, unless this is 0.
	Since int64 `json:"since,omitempty"`
	// Mark is the name of the mark, if this value was read from a server.
	Mark string `json:"mark,omitempty"`
}

// ID identifies the pair of rows. All marks for that pair have the same ID.
func (d Duplicate) ID() string {
	a, b := fmt.Sprintf("%q", d.Keys[0]), fmt.Sprintf("%q", d.Keys[1])
	return fmt.Sprintf("%q %q %s %s", d.Table.Schema, d.Table.Name, min(a, b), max(a, b))
}

// Apart reports whether the nodes are, for now, expected to differ in these two rows.
func (d Duplicate) Apart() bool { return d.State != DuplicateMerged && d.State != DuplicateComparing }

// String names the rows.
func (d Duplicate) String() string {
	row := func(i int) string {
		return "(" + strings.Join(d.Columns, ", ") + ")=(" + strings.Join(d.Keys[i], ", ") + ") of " + d.Nodes[i]
	}
	return fmt.Sprintf("rows %s and %s in %s have the same (%s)", row(0), row(1), d.Table, d.Unique)
}

// Duplicates returns one mark for each pair of duplicate rows, from the nodes that could be read.
func (o Observation) Duplicates() []Duplicate {
	var all []Duplicate
	for _, n := range o.Nodes {
		all = append(all, n.Duplicates...)
	}
	return LeadingDuplicates(all)
}

// LeadingDuplicates returns, for each pair of rows, the mark that takes precedence. The result is sorted.
func LeadingDuplicates(marks []Duplicate) []Duplicate {
	order := []DuplicateState{DuplicateMerging, DuplicateMerged, DuplicateOpen, DuplicateAsked, DuplicateWaiting, DuplicateComparing}
	type ranked struct {
		id   string
		rank int
		Duplicate
	}
	all := make([]ranked, len(marks))
	for i, d := range marks {
		all[i] = ranked{d.ID(), slices.Index(order, d.State), d}
	}
	slices.SortFunc(all, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(a.id, b.id), cmp.Compare(a.rank, b.rank), cmp.Compare(a.Mark, b.Mark))
	})
	var out []Duplicate
	for i, d := range all {
		switch {
		case i == 0 || all[i-1].id != d.id:
			out = append(out, d.Duplicate)
		case out[len(out)-1].State == DuplicateMerged && d.Apart(): // a node that was away still has the first row
			out[len(out)-1].State = DuplicateMerging
		}
	}
	return out
}

// Undecided reports whether the subscription is still stopped at a duplicate that an operator has to resolve.
func (s Subscription) Undecided() bool { return s.Asked > s.Progress }
