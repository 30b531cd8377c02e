package repairs

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"

	"healer/config"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/repair/repairs/saved"
	"healer/topology"
)

// Purpose is what a repair is for.
type Purpose struct {
	Work permit.Work
	// Node is the lost or returned node of a plan, Recovery the plan's id.
	Node, Recovery string
	// Among lists the nodes that are compared; nil means all.
	Among []string
}

// Repair is one piece of work that may change rows: a run of a plan, a round of comparison, a command.
// What it replaces is saved under one ID. It is safe for concurrent use.
type Repair struct {
	gate      *Gate
	purpose   Purpose
	file      *saved.Writer
	begun     atomic.Bool
	announced sync.Once
	histories histories
	// room returns the free space that the store had at the first call.
	room func() (int64, error)
}

// Begin returns a new Repair, which costs nothing until it writes and need not be closed. It returns nil if g is nil.
func (g *Gate) Begin(p Purpose) *Repair {
	if g == nil {
		return nil
	}
	about := topology.Repair{Cluster: g.cfg.Cluster, Work: string(p.Work), Node: p.Node, Recovery: p.Recovery}
	if g.agent != nil {
		about.Agent = g.agent.Name
	}
	if p.Among == nil {
		p.Among = g.cfg.Names()
	}
	return &Repair{gate: g, purpose: p, file: g.store.Writer(about), room: sync.OnceValues(g.store.Room)}
}

// Automatic reports whether an agent makes the repair, and not an operator's command.
func (r *Repair) Automatic() bool { return r != nil && r.gate.agent != nil }

// Admit implements gate.Gate. To ask for permission in advance, pass an Intent that replaces nothing.
func (r *Repair) Admit(ctx context.Context, what gate.Intent) error {
	if r.gate.cfg.Profile == config.HandsOff { // else a small, busy table would need an approval every hour
		what.Replaces -= what.Routine
	}
	req := permit.Request{
		Work: r.purpose.Work, Automatic: r.Automatic(), Begun: r.begun.Load(), Among: r.purpose.Among, Carries: r.purpose.Node,
		Table: what.Table, Nodes: what.Nodes, Replaces: int64(what.Replaces), Percent: r.gate.cfg.Repairs.HoldAbovePercent,
	}
	var err error
	if req.Work.AtRest() {
		req.Mesh = r.gate.engine.ObserveAll(ctx)
		req.Shapes, err = r.gate.shapes(ctx, req)
	}
	if err == nil && req.Work == permit.Drift {
		req.WorkersStop, err = r.gate.workersStop(ctx, req)
	}
	if err := cmp.Or(ctx.Err(), err); err != nil {
		return err
	}
	if req.Automatic {
		return r.admitAutomatic(ctx, req)
	}
	if _, refusal := permit.Decide(req); refusal != nil {
		return refusal
	}
	return nil
}

// workersStop reads permit.Request.WorkersStop.
func (g *Gate) workersStop(ctx context.Context, req permit.Request) (bool, error) {
	for _, name := range req.Nodes {
		if n, _ := req.Mesh.Node(name); n.Engine == "" || !n.Reachable {
			continue
		}
		resolution, err := g.engine.Conflicts(ctx, name)
		if err != nil || resolution == string(config.StopAtConflict) {
			return true, err
		}
	}
	return false, nil
}

// admitAutomatic adds the operators' orders and the size of the repair to the request.
func (r *Repair) admitAutomatic(ctx context.Context, req permit.Request) error {
	g, of := r.gate, scope{r.purpose.Node, req.Table}
	req.Orders = g.agent.Orders()
	g.mu.Lock()
	defer g.mu.Unlock()
	t := r.tally(of)
	req.Held, req.Approved = g.holdsOf(of)
	// The lock is released while the table's rows are counted, so other batches may be admitted meanwhile.
	for req.Replaced = t.replaced; t.tableRows < req.Needs(); req.Replaced = t.replaced {
		g.mu.Unlock()
		rows, all, err := g.count(ctx, req)
		g.mu.Lock()
		if err != nil {
			return err
		}
		t.tableRows = max(t.tableRows, rows)
		if all {
			break
		}
	}
	req.Replaced, req.TableRows = t.replaced, t.tableRows
	switch hold, refusal := permit.Decide(req); {
	case hold != "":
		return g.hold(of, hold, refusal)
	case refusal != nil:
		return refusal
	}
	t.replaced += req.Replaces
	if req.Replaces > 0 && !req.Limited() {
		t.replaced = 0 // what an operator has approved does not count against the next repair
	}
	r.begun.Store(true)
	return nil
}

// Save implements gate.Gate.
func (r *Repair) Save(_ context.Context, versions []gate.Saved) error {
	if err := r.file.Save(versions); err != nil {
		return err
	}
	if r.Automatic() && r.gate.announced.anyNew(versions) {
		r.announced.Do(func() { r.gate.agent.Saved(*r.Saved()) })
	}
	return nil
}

// Saved says where the replaced versions are; nil if there are none.
func (r *Repair) Saved() *topology.Repair {
	if r == nil {
		return nil
	}
	return r.file.Saved()
}
