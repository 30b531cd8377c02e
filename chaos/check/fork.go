package check

import (
	"slices"
	"time"

	"healer/chaos/history"
)

// fork is how the history of one client has parted, because its node came back in an older state. Each field is a
// sequence number.
type fork struct {
	// kept is the last transaction that the standby or the backup had, held the last that any server had, and last
	// the last on the old server.
	kept, held, last int64
}

// gone returns a time between the end of a node's old history and the beginning of its new one; 0 if it has only one.
func (f *facts) gone(node string) time.Duration {
	for _, x := range f.Faults {
		if slices.Contains(x.Rewinds, node) && x.Made > 0 {
			return x.Made
		}
	}
	return 0
}

// findForks goes by what clients and samples saw at the time, because what Healer has lost is on no server in the end.
func (f *facts) findForks() map[string]fork {
	all, resumed := map[string]fork{}, map[string]bool{}
	for _, t := range f.Transactions {
		client := history.ClientID(t.Node, t.Client)
		switch k, gone := all[client], f.gone(t.Node); {
		case gone == 0 || resumed[client]:
		case t.Began < gone:
			all[client] = fork{last: t.Sequence}
		case t.Outcome != history.Failed: // one that failed may have had the old connection
			all[client], resumed[client] = fork{t.Found, t.Found, k.last}, true
		}
	}
	for client, k := range all {
		node := originOf(client)
		for _, s := range f.Samples {
			if seen := s.Seen[client]; seen <= k.last && (s.Node != node || s.Asked > f.gone(node)) {
				k.held = max(k.held, seen)
			}
		}
		all[client] = k
	}
	return all
}

func (f *facts) forkOf(t history.Transaction) (fork, bool) {
	k, ok := f.forks[history.ClientID(t.Node, t.Client)]
	return k, ok
}

// anew reports whether a transaction belongs to the new history of its node.
func (f *facts) anew(t history.Transaction) bool {
	gone := f.gone(t.Node)
	return gone > 0 && t.Began > gone
}

// perished reports whether a transaction may have been only on the server that was lost.
func (f *facts) perished(t history.Transaction) bool {
	k, ok := f.forkOf(t)
	return ok && k.held < t.Sequence && t.Sequence <= k.last
}

// apart reports whether the new history of a node may have lacked a transaction.
func (f *facts) apart(node string, t history.Transaction) bool {
	k, _ := f.forkOf(t)
	return t.Node != node || k.kept < t.Sequence && t.Sequence <= k.last
}

// contested reports whether writes were made on both sides of a fork.
func (f *facts) contested(writes []write) bool {
	return slices.ContainsFunc(writes, func(a write) bool {
		return f.anew(a.transaction) && slices.ContainsFunc(writes, func(b write) bool { return f.apart(a.transaction.Node, b.transaction) })
	})
}

// merged reports whether the merge of two histories may leave a row otherwise than its last write did.
func (f *facts) merged(m model, table, key string, row history.Row, there bool) bool {
	writes, winners := m.writes[table][key], m.winners(table, key)
	if len(f.forks) == 0 || len(writes) == 0 || there && !wrote(writes, row.Transaction) {
		return false
	}
	return slices.ContainsFunc(winners, func(w write) bool {
		saved, byCommand := f.saved(table, key, w)
		switch {
		case f.overruled(m, w, byCommand):
			return true
		case there && f.deletedFormer(writes, w):
			others := slices.DeleteFunc(slices.Clone(writes), func(x write) bool { return x.transaction.Node == w.transaction.Node && f.anew(x.transaction) })
			return wrote(last(others), row.Transaction)
		case there:
			return f.spared(m, table, f.byID[row.Transaction]) && wrote(last(slices.Clone(writes)), row.Transaction)
		default:
			return saved && (m.givenTwice(table, key) || f.deletedAnew(writes, w))
		}
	})
}

// saved reports whether the version of a row that a write made can be put back.
func (f *facts) saved(table, key string, w write) (saved, byCommand bool) {
	for _, s := range f.Saved {
		if s.Key == key && s.Transaction == w.transaction.ID && s.Table == table {
			saved, byCommand = true, byCommand || s.ByCommand
		}
	}
	return saved, byCommand
}

// overruled reports whether an operator has decided against a write. To keep integrity, that may touch only purchases
// that both sides wrote. A deletion has no version to save.
func (f *facts) overruled(m model, w write, saved bool) bool {
	return slices.ContainsFunc(f.Decisions, func(d history.Decision) bool {
		loses := f.anew(w.transaction) != (d.For == d.Node)
		if d.Code == IntegrityAtRisk {
			return f.contested(m.families[w.family]) && (saved || w.deletes) && (loses || !f.apart(d.Node, w.transaction) && !f.anew(w.transaction))
		}
		return saved && loses
	})
}

// spared reports whether every TRUNCATE after a write was made on the side that lacked it.
func (f *facts) spared(m model, table string, t history.Transaction) bool {
	return !slices.ContainsFunc(m.truncated[table], func(w write) bool {
		return w.transaction.Began > f.ended(t) && (!f.anew(w.transaction) || !f.apart(w.transaction.Node, t))
	})
}

// deletedAnew reports whether w has updated a row that another node had deleted in its new history. As in
// PostgreSQL's own replication, the deletion may stand.
func (f *facts) deletedAnew(writes []write, w write) bool {
	for _, x := range slices.Backward(writes) {
		if x.inserts || x.deletes {
			return x.deletes && f.anew(x.transaction) && x.transaction.Node != w.transaction.Node
		}
	}
	return false
}

// deletedFormer reports whether w has deleted an earlier row with the same key: the last one was inserted in the
// time that its node has lost.
func (f *facts) deletedFormer(writes []write, w write) bool {
	inserts := slices.DeleteFunc(slices.Clone(writes), func(x write) bool { return !x.inserts })
	if !w.deletes || !f.anew(w.transaction) || len(inserts) < 2 {
		return false
	}
	node, again := w.transaction.Node, inserts[len(inserts)-1].transaction
	return f.apart(node, again) && slices.ContainsFunc(f.Faults, func(x history.FaultRecord) bool {
		return slices.Contains(x.Rewinds, node) && x.From < again.Ended && again.Began < x.Over(f.Length)
	})
}

// givenTwice reports whether another row was inserted with the same serial number.
func (m model) givenTwice(table, key string) bool {
	for other := range m.writes[table] {
		if other != key && history.Serial(other) == history.Serial(key) {
			return true
		}
	}
	return false
}
