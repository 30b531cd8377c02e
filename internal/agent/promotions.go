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
	// sequencesLimit is the timeout of one attempt to advance a node's sequences.
	sequencesLimit = 5 * time.Minute
	// sequenceAttempts is the maximum number of attempts while a sequence or a peer fails. It is small, because each attempt
	// also skips numbers in all other sequences. sequencesAgain is the pause between attempts.
	sequenceAttempts = 3
	sequencesAgain   = 5 * time.Second
)

// promotions advances the sequences of nodes that were promoted from a standby or restored from a backup. It has its own loop,
// because the reconcile loop may be busy with the recovery of that same node.
type promotions struct {
	*env
	observer *observer
	handled  map[string]planner.Settled
	tried    map[topology.Identity]sequenceTries
}

// sequenceTries records the attempts made for one server identity.
type sequenceTries struct {
	count    int
	last     time.Time
	withheld string
}

// newPromotions must be called before the first pass of the reconcile loop, because that pass overwrites the server identities in
// the agent's memory.
func newPromotions(o *observer) *promotions {
	p := &promotions{env: o.env, observer: o, handled: map[string]planner.Settled{}, tried: map[topology.Identity]sequenceTries{}}
	for node, m := range o.memory.nodes(o.cfg.Names()) {
		p.handled[node] = planner.Settled{Server: m.Identity}
	}
	return p
}

// run checks for promoted nodes after each observation, until ctx ends.
func (p *promotions) run(ctx context.Context) {
	for {
		newer := p.observer.view.newer()
		if obs := p.observer.view.observation(); len(obs.Nodes) > 0 {
			var due []planner.Promotion
			due, p.handled = planner.Promotions(p.observer.world(obs), p.handled)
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
	t.withheld = withheld
	if withheld == "" && time.Since(t.last) >= sequencesAgain {
		done := p.advance(ctx, n)
		t.count, t.last = t.count+1, time.Now()
		if done || t.count >= sequenceAttempts {
			p.handled[n.Name] = planner.Settled{Server: n.Identity, Advanced: true}
		}
	}
	p.tried[n.Identity] = t
}

// advance advances a node's sequences. It returns false if another attempt is needed.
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
		p.log.Info("advanced the sequences of a promoted or restored node", "node", n.Name, "next", got.Set)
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
	p.log.Warn("cannot advance the sequences of a promoted or restored node, so it may generate values that are already in use",
		"node", node, "why", why, "remedy", "healer node promoted "+node)
}
