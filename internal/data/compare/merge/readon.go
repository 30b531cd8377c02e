package merge

import (
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/topology"
)

// With failover slots the survivors read on from the promoted node until they are fenced off, each from its own position.
// One that lagged skips the end of the lost tail and gets the node's new rows, so a survivor's version of a row may belong
// to either history.

// sides are the versions of one row, sorted into the two histories.
type sides struct {
	// own is the returned node's version. theirs is the latest of the survivors' history, or a survivor's lack of the row.
	own, theirs bykey.RowVersion
	// copies are the survivors that have the node's own write, while another survivor does not.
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

// births is what the survivors' tails show of the INSERTs since the fork.
type births struct {
	// missed are the rows whose INSERT the returned node lacks, readOn those that a survivor has got from it.
	missed, readOn map[rowID]bool
	// overwritten are missed parents that have been replaced by the node's rows with their keys, and cannot be put back.
	overwritten map[rowID]bool
	// unknown are the tables of which some survivor's tail does not name every row.
	unknown map[topology.TableName]bool
}

func newBirths() births {
	return births{missed: map[rowID]bool{}, readOn: map[rowID]bool{}, overwritten: map[rowID]bool{}, unknown: map[topology.TableName]bool{}}
}

// on reports whether a row that all nodes have was inserted on a side. It may have been on both.
func (b births) on(side conflict.Side, id rowID) bool {
	if side == conflict.Returned {
		return b.readOn[id]
	}
	return b.missed[id] || !b.readOn[id]
}

// bornTwice reports whether the two sides' versions may be different rows, although a survivor has got the node's.
func (m *Merge) bornTwice(id rowID, s sides) bool {
	if m.births.missed[id] && m.births.readOn[id] {
		return true
	}
	return m.births.unknown[id.table] && len(s.copies) > 0 && s.theirs.At.Before(s.own.At) &&
		m.ledger.apart(conflict.Survivors, s.theirs.Author, s.theirs.At)
}

// addOverwritten enters the overwritten parents among the rows, equal as they may be, so that their children are looked at.
func (m *Merge) addOverwritten() {
	if !m.merged.IsZero() {
		return
	}
	for id := range m.births.overwritten {
		if m.rows[id] == nil {
			m.rows[id] = &row{has: [2]bool{true, true}, stands: conflict.Returned}
		}
		if r := m.rows[id]; r.has[conflict.Returned] && r.has[conflict.Survivors] {
			r.Reused, r.overwritten, r.equal, r.chosen, r.stands = true, true, false, false, conflict.Returned
		}
	}
}
