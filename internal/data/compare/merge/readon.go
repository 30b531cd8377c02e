package merge

import (
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/topology"
)

// With failover slots the survivors keep replicating from the promoted node until Healer disables their subscriptions, each from
// its own LSN. A lagging survivor skips the last of the lost transactions, and receives the node's new rows. So a survivor's
// version of a row may belong to either history.

// sides holds the versions of one row, assigned to the two histories.
type sides struct {
	// own is the returned node's version. theirs is the latest version in the survivors' history, which may be that the row is
	// missing.
	own, theirs bykey.RowVersion
	// copies lists the survivors that have the returned node's write, while another survivor does not.
	copies []string
}

func sidesOf(node string, versions []bykey.RowVersion) (s sides) {
	for _, v := range versions {
		if v.Node == node {
			s.own = v
		}
	}
	for _, v := range versions {
		switch {
		case v.Node == node:
		case s.own.Present && s.own.Author == node && v.Author == node && v.At.Equal(s.own.At) && v.Digest == s.own.Digest:
			s.copies = append(s.copies, v.Node)
		case s.theirs.Node == "", v.Present && (!s.theirs.Present || v.At.After(s.theirs.At)):
			s.theirs = v
		}
	}
	if s.theirs.Node == "" && len(s.copies) > 0 { // it was being written, and has become equal
		s.theirs = s.own
		s.theirs.Node, s.copies = s.copies[0], nil
	}
	return s
}

// of returns the side that a node's version belongs to.
func (s sides) of(node string) conflict.Side {
	if node == s.own.Node || slices.Contains(s.copies, node) {
		return conflict.Returned
	}
	return conflict.Survivors
}

// latest returns the side that has written the row last.
func (s sides) latest() conflict.Side {
	if s.own.Present && (!s.theirs.Present || s.own.At.After(s.theirs.At)) {
		return conflict.Returned
	}
	return conflict.Survivors
}

// insertsSinceFork holds what the survivors' WAL shows about the INSERTs since the two histories diverged.
type insertsSinceFork struct {
	// missed holds the rows whose INSERT the returned node lacks, and readOn those whose INSERT a survivor has received from it.
	missed, readOn map[rowID]bool
	// overwritten holds the missed parent rows that were replaced by the node's rows with the same keys, and cannot be restored.
	overwritten map[rowID]bool
	// unknown holds the tables for which some survivor's WAL does not identify every changed row.
	unknown map[topology.TableName]bool
}

func newInsertsSinceFork() insertsSinceFork {
	return insertsSinceFork{missed: map[rowID]bool{}, readOn: map[rowID]bool{}, overwritten: map[rowID]bool{}, unknown: map[topology.TableName]bool{}}
}

// on reports whether a row that all nodes have was inserted on a side. It may have been on both.
func (b insertsSinceFork) on(side conflict.Side, id rowID) bool {
	if side == conflict.Returned {
		return b.readOn[id]
	}
	return b.missed[id] || !b.readOn[id]
}

// insertedOnBothSides reports whether the two sides' versions may be different rows, even though a survivor has received the
// node's version.
func (m *Reconciliation) insertedOnBothSides(id rowID, s sides) bool {
	if m.insertsSinceFork.missed[id] && m.insertsSinceFork.readOn[id] {
		return true
	}
	return m.insertsSinceFork.unknown[id.table] && len(s.copies) > 0 && s.theirs.At.Before(s.own.At) &&
		m.ledger.apart(conflict.Survivors, s.theirs.Author, s.theirs.At)
}

// addOverwritten adds the overwritten parents to m.rows even if they are equal on all nodes, so that their children are checked.
func (m *Reconciliation) addOverwritten() {
	if !m.reconciledUntil.IsZero() {
		return
	}
	for id := range m.insertsSinceFork.overwritten {
		if m.rows[id] == nil {
			m.rows[id] = &row{has: [2]bool{true, true}, winner: conflict.Returned}
		}
		if r := m.rows[id]; r.has[conflict.Returned] && r.has[conflict.Survivors] {
			r.Reused, r.overwritten, r.equal, r.chosen, r.winner = true, true, false, false, conflict.Returned
		}
	}
}
