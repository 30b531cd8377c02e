package merge

import (
	"cmp"
	"slices"

	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

// records holds the servers' recent commit timestamps, from which the fork is derived: the point at which the history of the
// returned (promoted or restored) node diverged from the other nodes'.
//
// A transaction that the returned node lacks need not be later than the fork, because one that found no row to change leaves
// no timestamp. And one that it has need not be earlier, because the node keeps replicating after its promotion. So the search
// starts at an anchor: a commit on the node that is known to precede the fork.
type records struct {
	node    string
	seen    topology.Observation
	commits map[string]engine.Commits
	// history is the node's history mark: the record on its server of an LSN and a time, such that every later commit is after
	// that LSN.
	history topology.Milestone
	// equal is when the node last had the same rows as all others, and read is when the timestamps were read. 0 means unknown.
	equal, read int64
}

// ledger works out from the records which side has which transactions, and finds the times at which the histories diverge.
func (r records) ledger() *ledger {
	l := &ledger{node: r.node, equal: r.equal, read: r.read, received: map[string]times{}, separate: r.separate()}
	l.sent = r.applied(r.node, func(c engine.Commit) bool { return c.Author == r.node && !c.Repair })
	shared := r.lastShared(l.sent)
	anchor := shared
	if marked := r.markedBefore(); marked.XID > anchor.XID {
		anchor = marked
	}
	for _, author := range append(r.seen.Names(), "") {
		t := times{floor: r.read}
		// A repair since the fork belongs to an interrupted attempt, which may have copied only half of a transaction.
		t.add(r.node, cmp.Or(author, r.node), r.commits[r.node].List, func(c engine.Commit) bool {
			return (c.Author == author || author == "") && (!c.Repair || c.XID < anchor.XID)
		})
		l.received[author] = t
	}
	l.lacks = r.read
	for _, author := range r.seen.Names() {
		l.lacks = min(l.lacks, r.lacks(l, author, anchor))
	}
	l.wrote = r.wrote(l, shared)
	return l
}

// separate reports whether every subscription that may cross the fork is disabled, and its worker has ended.
func (r records) separate() bool {
	return !slices.ContainsFunc(r.seen.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Subscriptions, func(s topology.Subscription) bool {
			crosses := n.Name == r.node || s.Provider == r.node || s.Provider == ""
			return crosses && (s.Enabled || s.Worker != topology.WorkerNone)
		})
	})
}

// subscribersOf returns the survivors whose commits show which of an origin's transactions were replicated. The origin itself
// also has transactions that are not replicated, so it is used only in a mesh of two nodes.
func (r records) subscribersOf(author string) (out []topology.NodeState) {
	for _, n := range r.seen.Nodes {
		if n.Name != r.node && (n.Name != author || len(r.seen.Nodes) == 2) {
			out = append(out, n)
		}
	}
	return out
}

// applied returns the wanted commits of the nodes that subscribersOf returns for an origin.
func (r records) applied(author string, wanted func(engine.Commit) bool) times {
	t := times{floor: r.read}
	for _, n := range r.subscribersOf(author) {
		t.add(n.Name, author, r.commits[n.Name].List, wanted)
	}
	return t
}

// lastShared returns the node's last own commit that precedes the fork and that the other nodes have; zero if none is known.
func (r records) lastShared(sent times) (last engine.Commit) {
	mine := r.commits[r.node].List
	isOwn := func(c engine.Commit) bool { return c.Author == r.node && !c.Repair }
	own := times{floor: r.read}
	own.add(r.node, r.node, mine, isOwn)
	tail := firstMissing(sent.after(max(own.floor, r.equal)), own)
	if tail == never && r.mayHaveReadOn() {
		return last
	}
	for _, c := range mine {
		if isOwn(c) && c.At < tail && c.At > last.At && sent.has(c.At) {
			last = c
		}
	}
	return last
}

func firstMissing(all []int64, in times) int64 {
	if i := slices.IndexFunc(all, func(at int64) bool { return !in.has(at) }); i >= 0 {
		return all[i]
	}
	return never
}

func (r records) self() topology.NodeState {
	n, _ := r.seen.Node(r.node)
	return n
}

// forkLSN returns where the node left the timeline from which the others were replicating; 0 if it never changed timeline.
func (r records) forkLSN() topology.LSN {
	forks := r.self().Forks
	for i, f := range forks {
		if i == len(forks)-1 || slices.ContainsFunc(r.subscribersOf(r.node), func(n topology.NodeState) bool {
			fence, fenced := n.FenceOf(r.node)
			return fenced && fence.Identity.Timeline == f.Timeline
		}) {
			return f.SwitchLSN
		}
	}
	return 0
}

// readers reports whether is returns true for any survivor's subscription to the node. It passes the subscription's slot too,
// which is zero if it is missing.
func (r records) readers(is func(topology.Subscription, topology.Slot) bool) bool {
	slots := r.self().Slots
	return slices.ContainsFunc(r.subscribersOf(r.node), func(n topology.NodeState) bool {
		sub, _ := n.From(r.node)
		if i := slices.IndexFunc(slots, func(s topology.Slot) bool { return s.Name == sub.Slot }); i >= 0 {
			return is(sub, slots[i])
		}
		return is(sub, topology.Slot{})
	})
}

// mayHaveReadOn reports whether a survivor may have kept replicating from the returned node past the LSN at which that node
// switched timelines. The survivor would then have transactions that the node has committed since its promotion or restore.
func (r records) mayHaveReadOn() bool {
	return r.readers(func(sub topology.Subscription, slot topology.Slot) bool {
		return slot.Name != "" && sub.Progress > r.forkLSN()
	})
}

// markedBefore returns the commit that created the node's history mark, if the old primary made it and the other nodes had
// replicated up to it. Otherwise it returns zero. The XID is 0 if the commit is older than the records.
func (r records) markedBefore() engine.Commit {
	m := r.history
	if m.LSN == 0 || m.LSN >= r.forkLSN() || r.readers(func(sub topology.Subscription, slot topology.Slot) bool {
		return max(sub.Progress, slot.Confirmed) < m.LSN
	}) {
		return engine.Commit{}
	}
	return engine.Commit{At: m.At.UnixMicro(), XID: r.commits[r.node].Made[mark.History(r.self().Database, r.node, m)]}
}

// lacks returns the time of the first transaction from an origin that the node lacks because of the fork. It returns never if
// the node has all of them, and 0 if that is unknown.
func (r records) lacks(l *ledger, author string, anchor engine.Commit) int64 {
	// If a subscription was recreated, as by an earlier readmission, its old replication origin no longer maps to any node.
	theirs := r.applied(author, func(c engine.Commit) bool { return c.Author == author || c.Author == "" && author == r.node })
	mine, safe := l.received[author], int64(0)
	for _, c := range r.commits[r.node].List {
		if c.XID <= anchor.XID && c.Author == author && !c.Repair && theirs.has(c.At) {
			safe = max(safe, c.At)
		}
	}
	first := firstMissing(theirs.after(max(safe, r.equal)), mine)
	switch {
	case theirs.floor <= safe, max(theirs.floor, mine.floor) <= r.equal:
	case r.fromTheBeginning(author) && slices.ContainsFunc(l.received[""].after(theirs.floor), func(at int64) bool { return at < first }):
	case len(theirs.at) == 0 && theirs.floor <= anchor.At && r.caughtUp(author):
	default:
		return 0
	}
	return first
}

// fromTheBeginning reports whether some survivor's records go back to before it subscribed to the origin.
func (r records) fromTheBeginning(author string) bool {
	return slices.ContainsFunc(r.subscribersOf(author), func(n topology.NodeState) bool {
		sub, reads := n.From(author)
		if !reads && n.Name == author {
			sub, _ = n.From(r.node)
		}
		return r.commits[n.Name].Made[sub.Origin] != 0
	})
}

// caughtUp reports whether the node has the last transaction that other nodes have from an origin.
func (r records) caughtUp(author string) bool {
	own, _ := r.self().From(author)
	if author == r.node {
		own.Progress = r.forkLSN()
	}
	return !slices.ContainsFunc(r.subscribersOf(author), func(n topology.NodeState) bool {
		sub, reads := n.From(author)
		return !reads || sub.Progress > own.Progress
	})
}

// wrote returns the time of the node's first own commit that the others may lack; 0 if that is not known.
func (r records) wrote(l *ledger, shared engine.Commit) int64 {
	own, since := l.received[r.node], max(shared.At, r.markedBefore().At, r.equal)
	whole := slices.ContainsFunc(r.self().Subscriptions, func(s topology.Subscription) bool { return r.commits[r.node].Made[s.Origin] != 0 })
	if own.floor > since && !whole {
		return since
	}
	return min(firstMissing(own.after(since), l.sent), r.read)
}
