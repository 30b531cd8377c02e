package merge

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/compare"
	"healer/rescue"
	"healer/topology"
)

// equalise compares the tables on all nodes and repairs what differs. The barrier is nil while the node
// is apart. Rows that are written all the time can only be compared later.
func (m *Merge) equalise(ctx context.Context, specs []compare.Spec, o compare.Options, barrier rescue.Barrier) error {
	if len(specs) == 0 {
		return nil
	}
	joined, rounds := barrier != nil, 0
	if !joined {
		pairs := m.pairs(m.peers)
		barrier, rounds = func(ctx context.Context) error { return m.Barrier(ctx, pairs) }, apartRounds
	}
	var nodes []compare.Node
	for _, n := range m.seen.Nodes {
		nodes = append(nodes, m.Repair.Node(n, m.Servers[n.Name].Session))
	}
	progress, end := m.Watch()
	o.Cluster, o.Repair, o.Copies, o.Purposeful = m.Cluster, true, true, true
	o.Progress, o.MaxDifferences, o.Rounds, o.Barrier = progress, listedRows, rounds, barrier
	o.Strict, o.Prefer = m.Repair.Automatic(), m.Prefer
	o.Replaced = &rescue.Keeper{Wants: m.clash, Keep: m.report.Replaced.keep}
	report, err := compare.Run(ctx, nodes, specs, o)
	end()
	if err != nil {
		return err
	}
	m.count(report)
	if o.DeletedOf != nil { // the first one reads all tables
		m.report.RowsCompared = report.Rows
		for _, t := range report.Tables {
			for _, n := range t.Notes {
				m.note("table %s: %s", t.Table, n)
			}
		}
	}
	return m.judge(report, joined)
}

// apartRounds is how often a row that is being written is read again while the node is apart: it has
// to be compared later in any case.
const apartRounds = 4

// listedRows is how many differing rows of a table are looked at for the report.
const listedRows = 10_000

// judge returns an error unless the rows are equal.
func (m *Merge) judge(report compare.Report, joined bool) error {
	if report.Undecided > 0 {
		fault := report.UndecidedRows("")
		fault.Node, fault.Hint = m.Node, "choose the node whose versions of these rows are right: healer node readmit "+m.Node+" --prefer NODE --dry-run"
		return fault
	}
	fault := &topology.Fault{Class: topology.Permanent, Code: "diverged", Node: m.Node, Hint: "make them equal by hand on all nodes, and run the command again"}
	for _, d := range report.Differences {
		if d.State == string(rescue.RowDiffers) {
			fault.Err = fmt.Errorf("%d rows could not be made equal, the first is %s of %s: %s", report.Differing-report.Repaired, cmp.Or(d.Row, strings.Join(d.Key, ", ")), d.Table, d.Problem)
			return fault
		}
	}
	for _, t := range report.Tables {
		if t.Problem != "" {
			fault.Err = fmt.Errorf("table %s could not be compared: %s", t.Table, t.Problem)
			return fault
		}
	}
	if report.Result == compare.Equal || !joined && report.Differing == report.Repaired {
		return nil
	}
	fault.Class, fault.Hint = topology.Transient, "run the command again while less is written"
	fault.Err = fmt.Errorf("%d rows are written faster than they can be compared", report.Unsettled)
	return fault
}

// count adds what was repaired to the result.
func (m *Merge) count(report compare.Report) {
	for _, t := range report.Tables {
		if t.Assumed > 0 {
			m.note("%d rows of %s were repaired on an assumption, because no WAL shows what happened to them", t.Assumed, t.Table)
		}
		if t.Partial() {
			m.note("of %s only the first %d differing rows are counted", t.Table, t.Listed)
		}
	}
	for _, d := range report.Differences {
		written := 0
		for _, v := range d.Versions {
			if v.Copies > 0 && v.At != nil && m.apart(v.Node, *v.At) {
				written |= map[bool]int{true: 1, false: 2}[v.Node == m.Node]
			}
			if !slices.Contains(d.Losers, v.Node) {
				continue
			}
			c := m.report.Repaired[v.Node]
			switch {
			case d.Winner == "":
				c.Deleted++
			case v.Copies == 0:
				c.Added++
			default:
				c.Replaced++
			}
			m.report.Repaired[v.Node] = c
		}
		if written == 3 {
			m.report.Conflicts = append(m.report.Conflicts, d)
		}
	}
}

// apart reports whether a node's version was written after the histories had parted.
func (m *Merge) apart(node string, at time.Time) bool {
	since := m.parting.Lacks
	if node == m.Node {
		since = m.parting.Wrote
	}
	return !since.IsZero() && !at.Before(since)
}

// clash reports whether two versions of a row were written on different sides.
func (m *Merge) clash(a, b rescue.RowVersion) bool {
	return (a.Node == m.Node) != (b.Node == m.Node) && m.apart(a.Node, a.At) && m.apart(b.Node, b.At)
}
