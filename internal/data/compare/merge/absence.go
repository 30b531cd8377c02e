package merge

import (
	"context"
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/rules/term"
	"healer/topology"
)

// A node that was disconnected for so long that its slots were dropped has lost nothing. The survivors may no longer have the
// commit timestamps of its last transactions, but their replication progress still shows which of them they have, and the
// node's own WAL contains the rest.

// onlyAway returns the LSN up to which the survivors have the node's transactions, provided that its WAL continues from there
// and it is kept out only because one of its slots is gone. Otherwise it returns 0.
func onlyAway(node string, seen topology.Observation) (sent topology.LSN) {
	self, _ := seen.Node(node)
	if len(self.Forks) > 0 && self.Proven.Timeline != self.Identity.Timeline {
		return 0
	}
	cutOff := false
	for _, n := range seen.Nodes {
		if n.Name == node {
			continue
		}
		sub, _ := n.From(node)
		if self.LacksSlot(sub.Slot) || sub.Enabled || sub.Progress > self.Flushed || !fencedFrom(n, self) {
			return 0
		}
		back, _ := self.From(n.Name)
		out := self.Slots[slices.IndexFunc(self.Slots, func(s topology.Slot) bool { return s.Name == sub.Slot })]
		sent, cutOff = max(sent, sub.Progress, out.Confirmed), cutOff || n.LacksSlot(back.Slot)
	}
	if !cutOff {
		return 0
	}
	return sent
}

// fencedFrom reports whether Healer has disabled the survivor n's subscription to this same server and timeline, and n has not
// barred it for any reason other than the readmission.
func fencedFrom(n, self topology.NodeState) bool {
	fence, _ := n.FenceOf(self.Name)
	return fence.Identity.SystemID == self.Identity.SystemID && fence.Identity.Timeline == self.Identity.Timeline &&
		!slices.ContainsFunc(n.Bars, func(b topology.Bar) bool { return b.Node == self.Name && b.Reason != topology.BarReadmit })
}

// readAbsence completes the ledger (which side has which transactions) for a node that was only disconnected. It does nothing
// with FullScan, by which an operator says that more may have happened.
func (m *Reconciliation) readAbsence(ctx context.Context, self topology.NodeState) error {
	m.away = conflict.NotAway
	sent := onlyAway(m.Node, m.seen)
	if sent == 0 || m.FullScan {
		return nil
	}
	if term.WasDeposed(m.seen, m.Node) {
		m.away = conflict.Deposed
		m.note("%s was deposed as the primary, so its unsent transactions are discarded; its versions of the affected rows are saved", m.Node)
	}
	unsent, err := m.Repair.Node(self, nil).History.OwnCommits(ctx, m.Node, sent)
	switch {
	case err == nil:
		m.ledger.withUnsent(unsent)
		m.away = max(m.away, conflict.Away)
	case ctx.Err() != nil || topology.ClassOf(err) != topology.Permanent: // another attempt may read it
		return err
	default:
		m.note("%v", err)
	}
	if m.away != conflict.NotAway && m.Repair.Automatic() {
		m.Keep = m.peers[0] // clients have continued without its unsent rows, so save and discard those that conflict
	}
	return nil
}

// withUnsent tells the ledger that the survivors have all of the node's own transactions except these.
func (l *ledger) withUnsent(commits []time.Time) {
	var unsent []int64
	for _, at := range commits {
		unsent = append(unsent, at.UnixMicro())
	}
	slices.Sort(unsent)
	own := l.received[l.node]
	l.wrote = l.read
	if len(unsent) > 0 {
		l.wrote = min(l.wrote, unsent[0])
	}
	l.sent = times{floor: min(own.floor, l.wrote), at: slices.DeleteFunc(slices.Clone(own.at), func(at int64) bool {
		return at >= l.read || (times{at: unsent}).has(at)
	})}
}
