package topology

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// DuplicateState says how far two rows with one unique value are settled.
type DuplicateState string

// The states. If the marks of two rows disagree, the one that is listed first counts.
const (
	// DuplicateMerging: the first row gives way to the second, which gets its children.
	DuplicateMerging DuplicateState = "merging"
	// DuplicateMerged: that is done on the nodes that took part. Another one may still bring children.
	DuplicateMerged DuplicateState = "merged"
	// DuplicateOpen: a node has left out one of the rows, and they have to be looked at.
	DuplicateOpen DuplicateState = "open"
	// DuplicateAsked: a person has to choose.
	DuplicateAsked DuplicateState = "asked"
	// DuplicateWaiting: only a node that is away has one of the rows.
	DuplicateWaiting DuplicateState = "waiting"
	// DuplicateComparing: they no longer collide, and are still to be made equal on all nodes.
	DuplicateComparing DuplicateState = "comparing"
)

// Duplicate is the durable mark of two rows with different keys and one unique value. Until it is settled each node keeps
// the row that it has, and replication goes on.
type Duplicate struct {
	State DuplicateState `json:"state"`
	Table TableName      `json:"table"`
	// Columns are those of the Keys. Nodes are those that have brought each row.
	Columns []string    `json:"columns"`
	Keys    [2][]string `json:"keys"`
	Nodes   [2]string   `json:"nodes"`
	// Unique has the columns or expressions in which the rows collide.
	Unique string `json:"unique,omitempty"`
	// Referenced has, in a merge, the values of both rows in the other columns that foreign keys refer to.
	Referenced map[string][2]string `json:"referenced,omitempty"`
	// Ordered is set in a merge that an operator or the cluster file has asked for.
	Ordered bool `json:"ordered,omitempty"`
	// Since is, in a merge, when the first row was last written, in microseconds since 2000. The second row takes a later
	// write of the first, unless this is 0.
	Since int64 `json:"since,omitempty"`
	// Mark is empty unless it was read from a server.
	Mark string `json:"mark,omitempty"`
}

// ID is the same for all marks of the two rows.
func (d Duplicate) ID() string {
	a, b := fmt.Sprintf("%q", d.Keys[0]), fmt.Sprintf("%q", d.Keys[1])
	return fmt.Sprintf("%q %q %s %s", d.Table.Schema, d.Table.Name, min(a, b), max(a, b))
}

// Apart reports whether the nodes are meant to differ in the two rows.
func (d Duplicate) Apart() bool { return d.State != DuplicateMerged && d.State != DuplicateComparing }

// String names the rows.
func (d Duplicate) String() string {
	row := func(i int) string {
		return "(" + strings.Join(d.Columns, ", ") + ")=(" + strings.Join(d.Keys[i], ", ") + ") of " + d.Nodes[i]
	}
	return fmt.Sprintf("rows %s and %s in %s have the same (%s)", row(0), row(1), d.Table, d.Unique)
}

// Duplicates returns one mark for each two rows, of those on the nodes that were read.
func (o Observation) Duplicates() []Duplicate {
	var all []Duplicate
	for _, n := range o.Nodes {
		all = append(all, n.Duplicates...)
	}
	return LeadingDuplicates(all)
}

// LeadingDuplicates returns, sorted, the mark that counts for each two rows.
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

// Undecided reports whether the subscription has not got past a duplicate about which Healer has had to ask.
func (s Subscription) Undecided() bool { return s.Asked > s.Progress }
