package merge

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// write repairs the rows that the survey has found, and those in more. Each row is decided again, because it may have been
// written since. Unless last is set, rows that keep changing are left for a later pass of the reconciliation.
func (m *Reconciliation) write(ctx context.Context, more []rowsync.Spec, last bool) error {
	whole := map[topology.TableName]bool{}
	for _, s := range more {
		whole[s.Name] = s.Keys == nil
	}
	specs := append(slices.DeleteFunc(m.toWrite(), func(s rowsync.Spec) bool { return whole[s.Name] }), more...)
	o := rowsync.Options{Repair: true, Replaced: &bykey.Keeper{Wants: m.clash, Keep: m.report.Replaced.keep}}
	if !last {
		o.Rounds = apartRounds
	}
	open := map[rowID]bool{}
	o.Found = func(set bykey.RowSet, d bykey.Divergence) {
		id := idOf(set.Table, d.Key)
		if d.State != bykey.RowRepaired {
			open[id] = true
			m.found(set, d)
		} else {
			delete(open, id)
			m.count(id, set, d)
		}
	}
	report, err := m.compare(ctx, specs, o)
	if err != nil {
		return err
	}
	maps.DeleteFunc(m.rows, func(id rowID, _ *row) bool { return !open[id] })
	for i, t := range report.Tables {
		delete(m.behind, specs[i].Name)
		if t.Method == rowsync.Multiset && t.Unsettled > 0 {
			m.behind[specs[i].Name] = true
		}
	}
	if err := m.undecided(); err != nil {
		return err
	}
	return m.equal(report, last)
}

// toWrite returns the differing rows in the order in which to repair them. Rows that an operator's choice removes come first,
// children before parents. The rest follow, parents first. So no row ends up with the wrong parent, even after an
// interruption.
func (m *Reconciliation) toWrite() (out []rowsync.Spec) {
	goes := func(r *row) bool { return r.chosen && !r.remains() }
	removed, rest := m.where(goes), m.where(func(r *row) bool { return !goes(r) && !r.equal })
	tables := m.catalog.childrenFirst(m.Tables)
	for _, s := range tables {
		if ids := removed[s.Name]; len(ids) > 0 {
			if m.keyOf(s.Name).whole { // it can only be compared as a whole
				ids, rest[s.Name] = append(ids, rest[s.Name]...), nil
			}
			out = append(out, m.only(s, ids))
		}
	}
	for _, s := range slices.Backward(tables) {
		if len(rest[s.Name]) > 0 || m.behind[s.Name] {
			out = append(out, m.only(s, rest[s.Name]))
		}
	}
	return out
}

// only restricts the comparison of a table to some rows, and passes on the operator's choices for them.
func (m *Reconciliation) only(s rowsync.Spec, ids []rowID) rowsync.Spec {
	key := m.keyOf(s.Name)
	s.Fork, s.KeyColumns = m.fork(s.Name), key.columns
	s.Fork.Chosen = map[string]string{}
	if !key.whole {
		s.Filters = nil // the survey has applied them
	}
	slices.SortFunc(ids, rowID.compare)
	for _, id := range ids {
		r := m.rows[id]
		if r.chosen {
			s.Fork.Chosen[id.key] = m.holder(id, r.winner)
		}
		if r.chosen || !key.whole {
			s.Keys = append(s.Keys, keyset.DecodeKey(id.key))
		}
	}
	return s
}

// equal returns an error unless the repairs have made the rows equal.
func (m *Reconciliation) equal(report rowsync.Report, last bool) error {
	if left := report.Differing - report.Repaired; left > 0 {
		err := fmt.Errorf("%d rows could not be made equal on all nodes", left)
		if i := slices.IndexFunc(report.Differences, func(d rowsync.Difference) bool { return d.State == string(bykey.RowDiffers) }); i >= 0 {
			d := report.Differences[i]
			err = fmt.Errorf("%w; the first is row %s of table %s: %s", err, cmp.Or(d.Row, strings.Join(d.Key, ", ")), d.Table, d.Problem)
		}
		return codes.New("diverged").On(m.Node).
			Remedy("healer verify lists the rows; correct them, and run the command again; " +
				"docs/operating/troubleshooting.md#changing-a-row-on-one-node shows how to change a row on one node only").
			Wrap(err)
	}
	if report.Result == rowsync.Equal || !last {
		return nil
	}
	return codes.New("diverged").On(m.Node).Transient().Remedy("run the command again under a lighter write load").
		Errorf("%d rows could not be compared, because they keep changing", report.Unsettled)
}

// count adds a repaired row to the report.
func (m *Reconciliation) count(id rowID, set bykey.RowSet, d bykey.Divergence) {
	for _, v := range d.Versions {
		if slices.Contains(d.Losers, v.Node) {
			m.report.Repaired[v.Node] = m.report.Repaired[v.Node].with(v.Present, d.Winner != "")
		}
	}
	if d.Reason.Assumed() {
		m.report.Assumed[set.Table.String()]++
	}
	if r := m.rows[id]; r != nil && r.chosen {
		m.report.Chosen++
	}
	if set.Whole || !m.judged(id, d, sidesOf(m.Node, d.Versions)).contested() {
		return
	}
	m.report.Contested++
	if len(m.report.Conflicts) < mostListed {
		m.report.Conflicts = append(m.report.Conflicts, rowsync.DifferenceOf(set.Table, d))
	}
}

// clash reports whether two versions of a row were written on different sides, each without knowledge of the other.
func (m *Reconciliation) clash(a, b bykey.RowVersion) bool {
	apart := func(v bykey.RowVersion) bool {
		return v.At.After(m.reconciledUntil) && !v.Undated && m.ledger.apart(m.sideOf(v.Node), v.Author, v.At)
	}
	return m.sideOf(a.Node) != m.sideOf(b.Node) && apart(a) && apart(b)
}
