package lineage

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"healer/internal/data/carry/replay"
	"healer/internal/data/server/history"
	"healer/postgres/engine"
	"healer/topology"
)

// mostRows is how many rows are looked up to distinguish lost changes from changes that found no row when they were applied.
const mostRows = 1000

// inflow is what is known about the transactions that the server gets from one provider.
type inflow struct {
	provider topology.NodeState
	sub      topology.Subscription
	// confirmed is the LSN up to which the provider will not send anything again.
	confirmed topology.LSN
	// unmatched holds the times of the provider's commits that the server lacks. Most are harmless: they are not replicated,
	// are still in transit, or changed no row when they were applied.
	unmatched []int64
	// suspect holds those of them that a node other than their origin and this server has applied, and that may not be in
	// transit.
	suspect map[int64]bool
	// seconded is set if a third node subscribes to the same publications. thirdHasAll is set if such a node also has
	// everything that the server had confirmed.
	seconded, thirdHasAll bool
}

// received looks for transactions from a peer that the server had confirmed and has lost.
func (l *attempt) received(ctx context.Context, p topology.NodeState) verdict {
	sub, reads := l.self.From(p.Name)
	if !reads {
		return unlinked(l.self, p.Name)
	}
	was, _ := l.first.Node(p.Name)
	slot := slotOf(was, sub)
	in := inflow{provider: p, sub: sub, confirmed: slot.Confirmed, suspect: map[int64]bool{}}
	in.unmatched, _ = l.missing(p.Name, p.Name)
	if len(in.unmatched) == 0 && l.remembers(p, p.Name) {
		return verdict{}
	}
	for _, q := range l.peers {
		l.addThirdNode(q, &in)
	}
	if !l.Promoted() && in.seconded && len(in.suspect) == 0 {
		return verdict{} // do not read WAL for an ordinary restart
	}
	v, begins, err := l.consult(ctx, in)
	why := "the WAL that " + p.Name + " retains does not go back far enough to check"
	if err != nil {
		begins, why = math.MaxInt64, err.Error()
	}
	if !l.covered(in, begins) {
		v = v.and(doubt("may lack transactions that it had received from %s: %s", p.Name, why))
	}
	return v
}

// addThirdNode adds to in what the node q has applied from the same provider.
func (l *attempt) addThirdNode(q topology.NodeState, in *inflow) {
	author := in.provider.Name
	theirs, reads := q.From(author)
	if !reads || !slices.Equal(slices.Sorted(slices.Values(theirs.Publications)), slices.Sorted(slices.Values(in.sub.Publications))) {
		return
	}
	times, passed := l.missing(q.Name, author)
	if in.sub.Progress >= in.confirmed {
		times = times[:passed]
	}
	for _, at := range times {
		if at < l.horizon {
			in.suspect[at] = true
		}
	}
	slot := slotOf(in.provider, theirs)
	in.seconded = true
	in.thirdHasAll = in.thirdHasAll ||
		max(slot.Confirmed, theirs.Progress) >= in.confirmed && l.remembers(q, author) && l.equal[q.Name] < l.boundary
}

// covered reports whether no transaction can have been lost before begins, the start of the provider's retained WAL.
func (l *attempt) covered(in inflow, begins int64) bool {
	for at := range in.suspect {
		if at < begins {
			return false
		}
	}
	return in.thirdHasAll || begins <= l.boundary ||
		l.remembers(in.provider, in.provider.Name) && !slices.ContainsFunc(in.unmatched, func(at int64) bool { return at < begins })
}

// consult judges the unmatched transactions by their contents in the provider's WAL. It returns the time at which that WAL begins.
func (l *attempt) consult(ctx context.Context, in inflow) (v verdict, begins int64, err error) {
	tables, err := l.Engine.Replicas(ctx, l.Node, in.provider.Name)
	if err != nil {
		return v, 0, err
	}
	whole := map[topology.TableName]bool{}
	for _, t := range tables {
		whole[t.TableName] = t.Filter == "" && len(t.Omits) == 0
	}
	rows := 0
	begins, err = l.readLog(ctx, in.provider, in.confirmed, tables, setOf(in.unmatched), func(o replay.Outline) bool {
		switch all, gets := whole[o.Table]; {
		case o.Origin != "":
		case all && rows < mostRows:
			rows++
			v = v.and(l.judge(ctx, in, o))
		case v.doubt == "" && (all || in.suspect[o.At.UnixMicro()] || gets && !in.thirdHasAll):
			v = doubt("may lack %s", in.describe(o))
		}
		return v.lacks == ""
	})
	return v, begins, err
}

// judge decides whether a change was lost, given that the server has confirmed it but has no commit for its transaction. That
// can be harmless: an UPDATE or DELETE that finds no row leaves no commit, and an inserted row may have come with the table's
// initial copy.
func (l *attempt) judge(ctx context.Context, in inflow, o replay.Outline) verdict {
	_, fenced := l.self.FenceOf(in.provider.Name) // then a repair may have copied the rows instead
	at := o.At.UnixMicro()
	certain := !fenced && !in.sub.Skipped && at > l.anchor.At && at < l.horizon
	if o.Seeks || len(o.Key) > 0 {
		switch has, old, err := l.Engine.HasRow(ctx, l.Node, o.Table, o.Key, l.anchor.XID); {
		case err != nil:
			return doubt("may lack %s: %v", in.describe(o), err)
		case !o.Seeks:
			certain = certain && !has
		case !has:
			return verdict{}
		default:
			certain = certain && old
		}
	}
	if certain {
		return verdict{lacks: "lacks " + in.describe(o)}
	}
	return doubt("may lack %s", in.describe(o))
}

func (in inflow) describe(o replay.Outline) string {
	return fmt.Sprintf("a change that %s made to table %s at %s; its receipt was confirmed, so it will not be sent again", in.provider.Name, o.Table, when(o.At.UnixMicro()))
}

// readLog reads a peer's WAL up to the LSN until, and calls visit for each change of the transactions with the given commit
// times. It returns the earliest time from which the WAL is complete for one of the tables.
func (l *attempt) readLog(
	ctx context.Context, p topology.NodeState, until topology.LSN, tables []engine.Replica, times map[int64]bool, visit func(replay.Outline) bool,
) (begins int64, err error) {
	// Opening the WAL also writes to it. An agent in mode observe, which keeps no slots, must not do that.
	if !slices.ContainsFunc(p.Slots, func(s topology.Slot) bool { return s.Kind != topology.SlotMesh && s.Kind != topology.SlotForeign }) {
		return 0, errors.New("the recent WAL of " + p.Name + " cannot be checked, because that node has no history slot to retain it")
	}
	log, err := history.Open(l.Engine, l.Servers[p.Name], p.Name)(ctx, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = log.Stream.Close(ctx) }() // the socket is closed whatever the error
	begins = math.MaxInt64
	for _, t := range tables {
		if since := log.Since(t.TableName); !since.IsZero() {
			begins = min(begins, since.UnixMicro())
		}
	}
	return begins, replay.Outlines(ctx, log.Stream, until, func(at time.Time) bool { return times[at.UnixMicro()] }, visit)
}
