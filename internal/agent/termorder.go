package agent

import (
	"context"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/primary"
	"healer/internal/primary/term"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

const (
	// holdWithin is how long a new primary tries to pause a link. It is short, because clients are waiting meanwhile.
	holdWithin = 500 * time.Millisecond
	// holdLimit is how long a link stays paused if its subscriber applies nothing from any node.
	holdLimit = 10 * time.Second
)

// termOrder makes each node apply the old primary's transactions before the new primary's. When a new primary takes over, it
// holds (pauses) the links from the new primary to nodes that are still behind the old one, and releases them once those nodes
// have caught up. Every agent releases links, so that none stays paused if the agent that paused it dies.
type termOrder struct {
	*env
	observer func() *observer
	passes   *passes
	// A signal on due makes run observe the mesh without waiting for the reconcile loop.
	due chan struct{}
}

func (o *termOrder) hold(ctx context.Context, links []primary.Link) {
	ctx, cancel := context.WithTimeout(ctx, holdWithin)
	defer cancel()
	_ = parallel.Each(links, func(_ int, l primary.Link) error {
		_, err := o.engine.TakeOver(ctx, l.Node, l.Subscription, term.Held)
		o.log.Info("a node that is behind the previous primary gets nothing of this one until it has caught up", "node", l.Node, "error", err)
		return nil
	})
	signal(o.due)
}

// run watches the nodes that are behind the previous primary, until ctx ends.
func (o *termOrder) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-o.due:
			o.follow(ctx, o.observer().readNow(ctx))
		case <-o.observer().view.newer():
			if w := o.observer().last(); !primary.JudgeOrder(w, w).Idle() {
				o.follow(ctx, w)
			}
		}
	}
}

// follow observes the mesh repeatedly for as long as a link is held, and releases each link when its subscriber has caught up.
func (o *termOrder) follow(ctx context.Context, before planner.World) {
	moved := time.Now()
	for began := moved; postgres.Pause(ctx, min(max(time.Since(began)/4, catchUpSoonest), activePause)) == nil; {
		now := o.observer().readNow(ctx)
		judged := primary.JudgeOrder(before, now)
		if advanced(before.Observation, now.Observation, judged.Held) {
			moved = time.Now()
		}
		if time.Since(moved) > holdLimit {
			o.log.Warn("a node does not catch up with the previous primary: it goes on with the next, and is compared afterwards")
			judged.Released, judged.Held = append(judged.Released, judged.Held...), nil
		}
		if o.apply(ctx, judged); len(judged.Held) == 0 {
			return
		}
		before = now
	}
}

// apply finds the nodes that are proven to have applied the transactions of successive primaries in order. It removes the
// servers' records that these nodes were behind, and then releases links. It has to be in that sequence, because the order cannot
// be proven after a release. Whatever fails is retried after the next observation.
func (o *termOrder) apply(ctx context.Context, judged primary.Order) {
	ctx, cancel := context.WithTimeout(ctx, nodeLimit)
	defer cancel()
	_ = parallel.Each(judged.Proven, func(_ int, m primary.Mark) error {
		return o.engine.ForgetMark(ctx, m.On, m.Node, markName(o.servers[m.On], m))
	})
	if err := parallel.Each(judged.Released, func(_ int, l primary.Link) error { return o.engine.HandBack(ctx, l.Node, l.Subscription) }); err != nil {
		o.log.Warn("cannot release a link that was held for an earlier primary: tried again", "error", err)
	}
	if len(judged.Proven)+len(judged.Released) > 0 {
		o.passes.soon()
	}
}

// advanced reports whether the subscriber of a held link has applied something between two observations.
func advanced(before, now topology.Observation, held []primary.Link) bool {
	for _, l := range held {
		was, _ := before.Node(l.Node)
		n, _ := now.Node(l.Node)
		for _, sub := range n.Subscriptions {
			if earlier, _ := was.From(sub.Provider); sub.Progress > earlier.Progress {
				return true
			}
		}
	}
	return false
}

// signal sends on a channel with a buffer of one, unless a signal is already pending.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
