package lineage

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/carry/replay"
	"healer/topology"
)

// sent looks for the server's own transactions that a peer has applied and the server has lost.
func (l *attempt) sent(ctx context.Context, p topology.NodeState) verdict {
	sub, reads := p.From(l.Node)
	if !reads {
		return unlinked(p, l.Node)
	}
	if sub.Progress <= l.fork {
		return verdict{}
	}
	times, _ := l.missing(p.Name, l.Node)
	times = slices.DeleteFunc(times, func(at int64) bool { return at >= l.horizon })
	if len(times) == 0 {
		if l.remembers(p, l.Node) {
			return verdict{}
		}
		return doubt("may lack transactions of its own that %s has applied: the commit timestamps on %s do not reach back that far", p.Name, p.Name)
	}
	at, certain := times[0], l.Promoted()
	if !certain {
		at, certain = l.corroborated(ctx, p, sub, setOf(times))
	}
	if !certain {
		return verdict{}
	}
	return verdict{lacks: fmt.Sprintf("lacks its own transaction committed at %s, which %s has applied", when(at), p.Name)}
}

// corroborated returns one of the times at which a second peer also has a commit, or at which the peer's WAL shows a changed
// row. A commit alone is no proof, because an apply worker also commits its own bookkeeping under the provider's replication
// origin.
func (l *attempt) corroborated(ctx context.Context, p topology.NodeState, sub topology.Subscription, times map[int64]bool) (at int64, ok bool) {
	for _, q := range l.peers {
		theirs, _ := l.missing(q.Name, l.Node)
		if i := slices.IndexFunc(theirs, func(at int64) bool { return times[at] }); i >= 0 && q.Name != p.Name {
			return theirs[i], true
		}
	}
	_, err := l.readLog(ctx, p, ^topology.LSN(0), nil, times, func(o replay.Outline) bool {
		at, ok = o.At.UnixMicro(), o.Origin == sub.Origin
		return !ok
	})
	return at, ok && err == nil
}
