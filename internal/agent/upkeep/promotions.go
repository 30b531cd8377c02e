package upkeep

import (
	"context"
	"log/slog"
	"time"

	"healer/internal/data/sequences"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// sequencesLimit is the timeout of one attempt to advance a node's sequences.
	sequencesLimit = 5 * time.Minute
	// sequenceAttempts is the maximum number of attempts while a sequence or a peer fails. It is small, because each
	// attempt also skips numbers in all other sequences. sequencesAgain is the pause between attempts.
	sequenceAttempts = 3
	sequencesAgain   = 5 * time.Second
)

// Promotions advances the sequences of nodes that were promoted from a standby or restored from a backup. It is a job
// of its own, because the reconcile loop may be busy with the recovery of that same node.
type Promotions struct {
	Engine    *engine.Engine
	Servers   map[string]*postgres.Server
	Log       *slog.Logger
	OneWriter bool

	handled map[string]planner.Settled
	tried   map[topology.Identity]sequenceTries
}

// sequenceTries records the attempts made for one server identity.
type sequenceTries struct {
	count    int
	last     time.Time
	withheld string
}

// Open takes the servers that the agent remembers. It must be called before the first observation, which overwrites
// them.
func (p *Promotions) Open(known map[string]topology.Memory) {
	p.handled = map[string]planner.Settled{}
	p.tried = map[topology.Identity]sequenceTries{}
	for node, m := range known {
		p.handled[node] = planner.Settled{Server: m.Identity}
	}
}

// Check handles the nodes that were promoted. It logs failures itself, because it soon gives up.
func (p *Promotions) Check(ctx context.Context, w planner.World) error {
	var due []planner.Promotion
	due, p.handled = planner.Promotions(w, p.handled)
	for _, d := range due {
		n, _ := w.Observation.Node(d.Node)
		p.handle(ctx, n, d.Withheld)
	}
	return nil
}

func (p *Promotions) handle(ctx context.Context, n topology.NodeState, withheld string) {
	t := p.tried[n.Identity]
	if withheld != "" && withheld != t.withheld {
		p.warn(n.Name, withheld)
	}
	t.withheld = withheld
	if withheld == "" && time.Since(t.last) >= sequencesAgain {
		done := p.advance(ctx, n)
		t.count++
		t.last = time.Now()
		if done || t.count >= sequenceAttempts {
			p.handled[n.Name] = planner.Settled{Server: n.Identity, Advanced: true}
		}
	}
	p.tried[n.Identity] = t
}

// advance advances a node's sequences. It returns false if another attempt is needed.
func (p *Promotions) advance(ctx context.Context, n topology.NodeState) bool {
	limited, cancel := context.WithTimeout(ctx, sequencesLimit)
	defer cancel()
	var got sequences.Result
	job, err := sequences.JobOf(limited, p.Engine, p.Servers, n.Name)
	if err == nil {
		job.OneWriter = p.OneWriter
		got, err = sequences.Protect(limited, job)
	}
	if len(got.Set) > 0 {
		p.Log.Info("advanced the sequences of a promoted or restored node", "node", n.Name, "next", got.Set)
	}
	for _, note := range got.Notes {
		p.Log.Warn(note, "node", n.Name)
	}
	if err != nil && ctx.Err() == nil {
		p.warn(n.Name, err.Error())
	}
	return err == nil && len(got.Failed)+len(got.Unread) == 0
}

func (p *Promotions) warn(node, why string) {
	p.Log.Warn("cannot advance the sequences of a promoted or restored node, "+
		"so it may generate values that are already in use",
		"node", node, "why", why, "remedy", "healer node promoted "+node)
}
