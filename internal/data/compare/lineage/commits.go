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
	// disorder is by how much the times of transactions that commit at once may be out of order.
	disorder = int64(time.Second / time.Microsecond)
	// quiet is how many transactions before the anchor are searched for the last one of a provider.
	quiet = 100_000
)

var errUndated = errors.New("its commit timestamps do not show when it left its timeline")

// read collects the commit timestamps. The server's are read again in the end, so that they include all
// that the peers have of its new life.
func (l *look) read(ctx context.Context) error {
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
		if l.commits[p.Name], err = l.back(ctx, p, func(c engine.Commits) bool { return wroteBefore(c, p.Name, oldest) }); err != nil {
			return err
		}
	}
	own, err = l.back(ctx, l.self, func(c engine.Commits) bool { return len(c.List) > 0 && c.List[0].XID <= own.List[0].XID })
	l.has = make(map[int64]engine.Commit, len(own.List))
	for _, c := range slices.Backward(own.List) {
		l.has[c.At] = c
	}
	return err
}

// date finds the times between which the server's old life ended.
func (l *look) date(ctx context.Context) error {
	if !l.Promoted() {
		l.boundary, l.horizon = l.Of.StartedAt, l.Of.StartedAt
		return nil
	}
	i := slices.IndexFunc(l.self.Forks, func(f topology.Fork) bool { return f.Timeline == l.Timeline })
	if i < 0 {
		return errors.New("its history does not show the timeline on which it took part")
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
		err = errors.New("its clock is behind that of the old primary")
	}
	l.boundary, l.horizon = at.UnixMicro(), visible.UnixMicro()
	return err
}

func (l *look) readEqual(ctx context.Context) error {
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

// back reads more and more of a node's newest commits, until they are enough or there are no more.
func (l *look) back(ctx context.Context, n topology.NodeState, enough func(engine.Commits) bool) (engine.Commits, error) {
	for newest := int64(8192); ; newest *= 4 {
		c, err := l.Engine.Commits(ctx, n, newest)
		if err != nil || enough(c) || c.Exhausted {
			return c, err
		}
	}
}

// locate finds the anchor in the server's commits, and from when on each author's transactions may be lost. It
// reports whether the commits reach back far enough for that.
//
// The server may have lagged behind a provider, so what it lacks may be older than the anchor. But so may be
// what was skipped on purpose, or given to it as rows: after a mere restart that proves nothing.
func (l *look) locate(own engine.Commits) bool {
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
			if since = had.At - disorder; had.XID == 0 {
				since = mine[0].At
			}
		}
		enough = enough && (far || wroteBefore(own, p.Name, since-disorder))
		l.since[p.Name] = max(since, l.equal[l.Node], l.equal[p.Name])
	}
	return enough
}

// missing are the times of an author's transactions that a peer has and the server has not, in the peer's order.
// What the peer applied before one that the old life has is left out: that was no loss. passed is how many of
// them come before one that the server has.
func (l *look) missing(peer, author string) (times []int64, passed int) {
	for _, c := range by(l.commits[peer], author) {
		switch had, has := l.has[c.At]; {
		case c.At <= l.since[author]:
		case has && had.XID <= l.anchor.XID && peer != author: // an author's ids are not in the order of its commits
			times, passed = nil, 0
		case has:
			passed = len(times)
		default:
			times = append(times, c.At)
		}
	}
	return times, passed
}

// remembers reports whether a peer's commits reach back to what may be lost of an author.
func (l *look) remembers(peer topology.NodeState, author string) bool {
	c, since := l.commits[peer.Name], l.since[author]
	if sub, reads := peer.From(author); reads && (sub.Progress == 0 || c.Made[sub.Origin] != 0) {
		return true
	}
	return wroteBefore(c, peer.Name, since) || wroteBefore(c, author, since)
}

func wroteBefore(c engine.Commits, author string, at int64) bool {
	return slices.ContainsFunc(c.List, func(c engine.Commit) bool { return c.Author == author && !c.Repair && c.At <= at })
}

// by are an author's whole transactions.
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
