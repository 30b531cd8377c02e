package merge

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// apartRounds is how often a row that is being written is read again, unless this is its last comparison.
const apartRounds = 4

// survey decides about rows without changing any. Its results replace what was known about them.
func (m *Reconciliation) survey(ctx context.Context, specs []rowsync.Spec) (rowsync.Report, error) {
	whole := map[topology.TableName]bool{}
	for _, s := range specs {
		whole[s.Name] = whole[s.Name] || s.Keys == nil
		for _, k := range s.Keys {
			m.forget(idOf(s.Name, k))
		}
	}
	for id := range m.rows {
		if whole[id.table] {
			m.forget(id)
		}
	}
	report, err := m.compare(ctx, specs, rowsync.Options{Rounds: apartRounds, Found: m.found})
	if err != nil {
		return report, err
	}
	for i, s := range specs {
		if t := report.Tables[i]; t.Method == rowsync.Multiset && t.Unsettled > 0 {
			m.behind[s.Name] = true
		}
	}
	return report, nil
}

// forget drops what is known about a row, unless it was chosen: a later survey may no longer see the reason for the choice.
func (m *Reconciliation) forget(id rowID) {
	if r := m.rows[id]; r != nil && !r.chosen {
		delete(m.rows, id)
	}
}

// compare runs a comparison with all that is known of the two diverged histories. A table that cannot be compared is an error.
func (m *Reconciliation) compare(ctx context.Context, specs []rowsync.Spec, o rowsync.Options) (rowsync.Report, error) {
	if len(specs) == 0 {
		return rowsync.Report{Result: rowsync.Equal}, nil
	}
	specs = slices.Clone(specs)
	for i, s := range specs {
		specs[i].Omits = nil
		if s.Fork == nil {
			specs[i].Fork = m.fork(s.Name)
		}
	}
	progress, end := m.Watch()
	defer end()
	o.Cluster, o.Copies, o.Once, o.Progress, o.Barrier = m.Cluster, true, m.written != nil, progress, m.barrier
	o.Winner, o.Deleted = rowsync.ByEvidence{Strict: m.Repair.Automatic(), Prefer: m.Prefer}, m.deletedSinceReconciled()
	res, err := rowsync.Run(ctx, m.group, rowsync.Tables(specs...), rowsync.Mode{Permit: m.Repair, Options: o})
	if err != nil || len(res.Skipped) == 0 {
		return res.Report, err
	}
	skipped := res.Skipped[0]
	if skipped.Kind == rowsync.SkippedCopying {
		return res.Report, rowsync.Copying(skipped.Table, skipped.Why)
	}
	return res.Report, codes.New("diverged").On(m.Node).
		Remedy("give the table the same definition on all nodes, and run the command again").
		Errorf("table %s could not be compared: %s", skipped.Table, skipped.Why)
}

// fork is what is known about the two histories of a table.
func (m *Reconciliation) fork(table topology.TableName) *conflict.Fork {
	f := &conflict.Fork{Node: m.Node, Ledger: m.ledger, Wrote: moment(m.ledger.wrote), Referenced: m.catalog.parents[table]}
	if m.receives[table] {
		f.Lacks, f.Return = moment(m.ledger.lacks), m.away
	}
	if !m.behind[table] && (m.specs[table].Omits == nil || m.keyOf(table).whole) {
		f.Merged = m.reconciledUntil
	}
	return f
}

// deletedSinceReconciled returns the rules that a row counts as deleted if it is missing somewhere after all nodes have had it.
func (m *Reconciliation) deletedSinceReconciled() []bykey.Deletion {
	if m.reconciledUntil.IsZero() {
		return nil
	}
	out := bykey.DeletedByAuthors(m.seen.Names())
	for _, n := range m.seen.Names() {
		out = append(out, bykey.Deletion{Holder: n, Author: n, Whoever: true, At: m.reconciledUntil.Add(-time.Microsecond)})
	}
	return out
}

// found notes the verdict about a row.
func (m *Reconciliation) found(set bykey.RowSet, d bykey.Divergence) {
	id, both := idOf(set.Table, d.Key), sidesOf(m.Node, d.Versions)
	r := m.judged(id, d, both)
	m.keys[set.Table] = tableKey{columns: set.KeyColumns, whole: set.Whole}
	if old := m.rows[id]; old != nil && old.chosen {
		r.winner, r.chosen, r.Reused = old.winner, true, old.Reused
	}
	if m.onPurpose(set, d, r) {
		m.left[id] = true
		return
	}
	m.rows[id] = r
	if d.Reason.Undecided() && len(m.doubts) < mostListed {
		m.doubts[id] = bykey.Describe(d.Reason, d.Versions)
		if d.Reason == conflict.SharedSequence && d.Problem != nil {
			m.doubts[id] += ", because " + d.Problem.Error()
		}
	}
	for _, v := range d.Versions {
		if side := both.of(v.Node); v.Present && !v.Undated && r.By[side] && !set.Whole {
			m.transactions.wrote(side, v.Author, v.At, id)
		}
	}
}

// judged converts a verdict to a planned outcome. A row that is written too often to get a verdict will end up with its latest
// version.
func (m *Reconciliation) judged(id rowID, d bykey.Divergence, both sides) *row {
	r := &row{Changes: d.Changes, reason: d.Reason, has: [2]bool{both.own.Present, both.theirs.Present}, survivor: both.theirs.Node}
	if m.reconciledUntil.IsZero() && r.has == [2]bool{true, true} {
		if d.State == bykey.RowUnsettled {
			r.Reused = m.insertsSinceFork.missed[id]
		}
		if m.insertedOnBothSides(id, both) {
			r.Changes = conflict.Changes{By: [2]bool{true, true}, Reused: true}
		}
	}
	switch {
	case len(d.Losers) == 0:
		r.winner = both.latest()
	case d.Winner != "":
		r.winner = both.of(d.Winner)
	case !r.has[conflict.Returned]:
		r.winner = conflict.Returned
	case !r.has[conflict.Survivors]:
		r.winner = conflict.Survivors
	default:
		r.winner = neither
	}
	return r
}

// onPurpose reports whether a row is left alone because its table is published without some operation. Such a row is repaired
// only if replication would have delivered the change.
func (m *Reconciliation) onPurpose(set bykey.RowSet, d bykey.Divergence, r *row) bool {
	omits := m.specs[set.Table].Omits
	if len(omits) == 0 || set.Whole || d.State == bykey.RowUnsettled || r.chosen {
		return false
	}
	operation := "UPDATE"
	if !r.remains() {
		operation = "DELETE"
	} else if !r.has[r.winner.Other()] {
		operation = "INSERT"
	}
	if slices.ContainsFunc(omits, func(o string) bool { return strings.EqualFold(o, operation) }) {
		return true
	}
	if d.Reason.Undecided() {
		return !r.By[conflict.Returned] && !r.By[conflict.Survivors] && r.has != [2]bool{true, true}
	}
	return r.winner != neither && !r.By[r.winner]
}

// undecided counts the rows about which a person has to decide, and returns the fault for them.
func (m *Reconciliation) undecided() error {
	var ids []rowID
	m.report.Undecided = map[string]int{}
	for id, r := range m.rows {
		if r.reason.Undecided() && !r.chosen {
			ids = append(ids, id)
			m.report.Undecided[id.table.String()]++
		}
	}
	if len(ids) == 0 {
		return nil
	}
	var examples []string
	for _, table := range slices.Sorted(maps.Keys(m.report.Undecided)) {
		examples = append(examples, fmt.Sprintf("%d of %s", m.report.Undecided[table], table))
	}
	examples = []string{strings.Join(examples[:min(len(examples), mostShown)], ", ")}
	for _, id := range slices.SortedFunc(slices.Values(ids), rowID.compare) {
		if m.doubts[id] != "" && len(examples) <= inFaults {
			examples = append(examples, m.name(id).String()+": "+m.doubts[id])
		}
	}
	fault := bykey.Undecided(len(ids), examples, "")
	fault.Node, fault.Hint = m.Node, "choose the node whose versions of these rows are right: healer node readmit "+m.Node+" --prefer NODE --dry-run"
	if slices.ContainsFunc(ids, func(id rowID) bool { return m.rows[id].reason == conflict.SharedSequence }) {
		bykey.HintAtRenumbering(fault)
	}
	return fault
}

// name describes a row for the operator. For a table without a key it omits the key, which would reveal the row's contents.
func (m *Reconciliation) name(id rowID) Row {
	if m.keyOf(id.table).whole {
		return Row{Table: id.table.String()}
	}
	return Row{Table: id.table.String(), Key: keyset.DecodeKey(id.key)}
}
