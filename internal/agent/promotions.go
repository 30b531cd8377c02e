package agent

import (
	"context"
	"time"

	"healer/config"
	"healer/internal/data/sequences"
	"healer/planner"
	"healer/topology"
)

const (
	// sequencesLimit bounds one attempt to advance a node's sequences.
	sequencesLimit = 5 * time.Minute
	// sequenceAttempts is how often that is tried while a sequence or a peer fails: each attempt skips numbers of
	// the other sequences again. sequencesAgain is the pause between two.
	sequenceAttempts = 3
	sequencesAgain   = 5 * time.Second
)

// promotions advances the sequences of promoted and restored nodes. It runs beside the reconcile loop, which may be
// busy with the recovery of that very node.
type promotions struct {
	*env
	observer *observer
	settled  map[string]planner.Settled
	tried    map[topology.Identity]sequenceTries
}

// sequenceTries is what has become of the sequences of one life of a server so far.
type sequenceTries struct {
	count    int
	last     time.Time
	withheld string
}

// newPromotions must be called before the first pass, which replaces what the agent remembers.
func newPromotions(o *observer) *promotions {
	p := &promotions{env: o.env, observer: o, settled: map[string]planner.Settled{}, tried: map[topology.Identity]sequenceTries{}}
	for node, m := range o.memory.nodes(o.cfg.Names()) {
		p.settled[node] = planner.Settled{Server: m.Identity}
	}
	return p
}

// run decides after each observation, until ctx ends.
func (p *promotions) run(ctx context.Context) {
	for {
		newer := p.observer.view.newer()
		if obs := p.observer.view.observation(); len(obs.Nodes) > 0 {
			var due []planner.Promotion
			due, p.settled = planner.Promotions(p.observer.world(obs), p.settled)
			for _, d := range due {
				n, _ := obs.Node(d.Node)
				p.handle(ctx, n, d.Withheld)
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

func (p *promotions) handle(ctx context.Context, n topology.NodeState, withheld string) {
	t := p.tried[n.Identity]
	if withheld != "" && withheld != t.withheld {
		p.warn(n.Name, withheld)
	}
	if t.withheld = withheld; withheld == "" && time.Since(t.last) >= sequencesAgain {
		done := p.advance(ctx, n)
		if t.count, t.last = t.count+1, time.Now(); done || t.count >= sequenceAttempts {
			p.settled[n.Name] = planner.Settled{Server: n.Identity, Advanced: true}
		}
	}
	p.tried[n.Identity] = t
}

// advance reports whether nothing is left that another attempt could do.
func (p *promotions) advance(ctx context.Context, n topology.NodeState) bool {
	limited, cancel := context.WithTimeout(ctx, sequencesLimit)
	defer cancel()
	var got sequences.Result
	job, err := sequences.JobOf(limited, p.engine, p.servers, n.Name)
	if err == nil {
		job.OneWriter = p.cfg.Writers == config.WritersPrimary
		got, err = sequences.Protect(limited, job)
	}
	if len(got.Set) > 0 {
		p.log.Info("sequences of a promoted or restored node are advanced", "node", n.Name, "next", got.Set)
	}
	for _, note := range got.Notes {
		p.log.Warn(note, "node", n.Name)
	}
	if err != nil && ctx.Err() == nil {
		p.warn(n.Name, err.Error())
	}
	return err == nil && len(got.Failed)+len(got.Unread) == 0
}

func (p *promotions) warn(node, why string) {
	p.log.Warn("sequences of a promoted or restored node are not advanced", "node", node, "why", why, "remedy", "healer node promoted "+node)
}
