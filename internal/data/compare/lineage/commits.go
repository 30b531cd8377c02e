package lineage

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// disorder is how far the commit timestamps of concurrent transactions may be out of order.
	disorder = int64(time.Second / time.Microsecond)
	// quiet is how many transactions before the anchor are searched for the last one from a provider.
	quiet = 100_000
)

var errUndated = errors.New("the server's commit timestamps do not show which commits are from before the promotion, which Healer needs to know")

// read collects the commit timestamps of the server and its peers. The server's are read again at the end, so that they
// include every transaction that the peers have received from it since it started.
func (l *attempt) read(ctx context.Context) error {
	if err := l.date(ctx); err != nil {
		return err
	}
	if err := l.readEqual(ctx); err != nil {
		return err
	}
	own, err := l.back(ctx, l.self, l.locate)
	if err != nil {
		return err
	}
	if l.anchor.XID == 0 {
		return errUndated
	}
	oldest := slices.Min(slices.Collect(maps.Values(l.since)))
	l.commits = map[string]engine.Commits{}
	for _, p := range l.peers {
		l.commits[p.Name], err = l.back(ctx, p, func(c engine.Commits) bool { return wroteBefore(c, p.Name, oldest) })
		if err != nil {
			return err
		}
	}
	own, err = l.back(ctx, l.self, func(c engine.Commits) bool { return len(c.List) > 0 && c.List[0].XID <= own.List[0].XID })
	l.has = make(map[int64]engine.Commit, len(own.List))
	for _, c := range slices.Backward(slices.Concat(own.List, own.Marking)) {
		l.has[c.At] = c
	}
	return err
}

// date sets boundary and horizon, the times between which the server's previous life ended.
func (l *attempt) date(ctx context.Context) error {
	if !l.Promoted() {
		l.boundary, l.horizon = l.Of.StartedAt, l.Of.StartedAt
		return nil
	}
	i := slices.IndexFunc(l.self.Forks, func(f topology.Fork) bool { return f.Timeline == l.Timeline })
	if i < 0 {
		return errors.New("the wrong server may have been promoted: the timeline that this node had before is not in its timeline history")
	}
	l.fork = l.self.Forks[i].SwitchLSN
	at, err := l.Engine.ForkedAt(ctx, l.Node, l.fork)
	if err != nil {
		return err
	}
	if at.IsZero() {
		at = l.Seen.At
	}
	if at.IsZero() {
		return errUndated
	}
	visible, err := l.Engine.Committed(ctx, l.Node)
	if err == nil && !visible.After(at) {
		err = errors.New("the promoted server's clock is behind that of its old primary, so their commit timestamps cannot be compared")
	}
	l.boundary, l.horizon = at.UnixMicro(), visible.UnixMicro()
	return err
}

func (l *attempt) readEqual(ctx context.Context) error {
	l.equal = map[string]int64{}
	for _, n := range append([]topology.NodeState{l.self}, l.peers...) {
		marks, err := l.Engine.Marks(ctx, n.Name)
		if err != nil {
			return err
		}
		for _, m := range marks {
			if of, since, ok := mark.ParseEqual(n.Database, m.Name); ok && of == n.Name {
				l.equal[of] = since.UnixMicro()
			}
		}
	}
	return nil
}

// back reads a node's newest commits, going further back each time, until enough is satisfied or no older ones are left.
func (l *attempt) back(ctx context.Context, n topology.NodeState, enough func(engine.Commits) bool) (engine.Commits, error) {
	for newest := int64(8192); ; newest *= 4 {
		c, err := l.Engine.Commits(ctx, n, newest)
		if err != nil || enough(c) || c.Exhausted {
			return c, err
		}
	}
}

// locate finds the anchor among the server's commits, and for each origin the time from which transactions may be lost. It
// reports whether the commits go back far enough for that.
//
// A promoted server may have lagged behind a provider, so it may lack transactions that are older than the anchor. But so does
// a server that skipped them on purpose, or got their rows from a repair. After a mere restart, such transactions therefore
// prove nothing.
func (l *attempt) locate(own engine.Commits) bool {
	mine := by(own, l.Node)
	l.anchor = last(mine, func(c engine.Commit) bool { return c.At <= l.boundary })
	if l.anchor.XID == 0 {
		return false
	}
	l.since = map[string]int64{l.Node: max(l.anchor.At-disorder, mine[0].At, l.equal[l.Node])}
	enough, far := mine[0].At < l.anchor.At-2*disorder, l.anchor.XID-mine[0].XID > quiet
	for _, p := range l.peers {
		since := l.anchor.At
		if l.Promoted() {
			had := last(by(own, p.Name), func(c engine.Commit) bool { return c.XID < l.anchor.XID })
			since = had.At - disorder
			if had.XID == 0 {
				since = mine[0].At
			}
		}
		enough = enough && (far || wroteBefore(own, p.Name, since-disorder))
		l.since[p.Name] = max(since, l.equal[l.Node], l.equal[p.Name])
	}
	return enough
}

// missing returns the commit times of the transactions from an origin that a peer has and the server lacks, in the peer's
// order. It leaves out those that the peer applied before a transaction that the server had in its previous life, since they
// cannot have been lost with it. passed is how many of the returned transactions precede one that the server has.
func (l *attempt) missing(peer, author string) (times []int64, passed int) {
	for _, c := range by(l.commits[peer], author) {
		switch had, has := l.has[c.At]; {
		case c.At <= l.since[author]:
		case has && had.XID <= l.anchor.XID && peer != author: // on the origin, transaction IDs are not in commit order
			times, passed = nil, 0
		case has:
			passed = len(times)
		default:
			times = append(times, c.At)
		}
	}
	return times, passed
}

// remembers reports whether a peer's commit timestamps go back far enough to cover all transactions from an origin that may be
// lost.
func (l *attempt) remembers(peer topology.NodeState, author string) bool {
	c, since := l.commits[peer.Name], l.since[author]
	if sub, reads := peer.From(author); reads && (sub.Progress == 0 || c.Made[sub.Origin] != 0) {
		return true
	}
	return wroteBefore(c, peer.Name, since) || wroteBefore(c, author, since)
}

func wroteBefore(c engine.Commits, author string, at int64) bool {
	return slices.ContainsFunc(c.List, func(c engine.Commit) bool { return c.Author == author && !c.Repair && c.At <= at })
}

// by returns the commits that originated on a node, without repairs.
func by(all engine.Commits, author string) (out []engine.Commit) {
	for _, c := range all.List {
		if c.Author == author && !c.Repair {
			out = append(out, c)
		}
	}
	return out
}

// last is the last commit that fits; zero if none does.
func last(list []engine.Commit, fits func(engine.Commit) bool) engine.Commit {
	for _, c := range slices.Backward(list) {
		if fits(c) {
			return c
		}
	}
	return engine.Commit{}
}

func setOf(times []int64) map[int64]bool {
	set := make(map[int64]bool, len(times))
	for _, at := range times {
		set[at] = true
	}
	return set
}
