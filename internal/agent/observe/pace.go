package observe

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"healer/internal/concurrent/beat"
	"healer/planner"
	"healer/topology"
)

const (
	// ActivePause is the pause between passes of the reconcile loop while anything is changing. It is also the longest
	// delay in noticing a change that the detector does not report.
	ActivePause = time.Second
	// RestPause is the pause between passes of the reconcile loop on an idle mesh. It only delays noticing changes that
	// neither the detector nor a node's WAL shows, such as a dropped slot or a stopped worker.
	RestPause = 10 * time.Second
	// restAfter is how long nothing must have changed before RestPause applies.
	restAfter = 15 * time.Second
	// steadyAfter is how long a mesh must have had writes, and no other change, to count as steady.
	steadyAfter = 4 * time.Second
	// comparedPause is the pause on a steady mesh whose rows are compared continuously. The longer pause may hide a
	// short delay of a link, but the comparison catches any difference that results.
	comparedPause = 2 * time.Second
	// staleAfter is the age at which an observation no longer counts as recent.
	staleAfter = 3 * ActivePause / 2
	// freshWait is how long a status request waits for a new observation.
	freshWait = 300 * time.Millisecond
)

// pace decides how soon the mesh is observed again, and in how much detail. Only Observer.Run uses it.
type pace struct {
	// steadyPause is the pause between two observations while the mesh is steady, that is, has writes and all links
	// keep up.
	steadyPause time.Duration

	shape string
	// since is when the result of shapeOf last changed. unsteadyAt is when the mesh was last seen idle, lagging or
	// unhealthy.
	since, unsteadyAt time.Time
	before            topology.Observation
}

// cadence says when and how the reconcile loop observes next.
type cadence struct {
	pause time.Duration
	// steady is true if the mesh has writes and all links keep up. The cheaper observation (engine.Glance) is then
	// enough, and growing WAL does not wake the reconcile loop early.
	steady bool
}

// after returns the cadence that follows a pass of the reconcile loop with this result.
func (p *pace) after(w planner.World) cadence {
	if now := shapeOf(w); now != p.shape {
		p.shape = now
		p.since = w.Now
		p.unsteadyAt = w.Now
	}
	// after progress has advanced, the mesh has to be observed once more before it counts as idle. Until then, the
	// provider could be reset to before that LSN without this being noticed.
	moved := !maps.Equal(AppliedOf(w.Observation), AppliedOf(p.before))
	if !moved || !AtRest(w) || !keepsUp(w, p.before) {
		p.unsteadyAt = w.Now
	}
	p.before = w.Observation
	switch {
	case w.Now.Sub(p.unsteadyAt) >= steadyAfter:
		return cadence{pause: p.steadyPause, steady: true}
	case !moved && AtRest(w) && w.Now.Sub(p.since) >= restAfter:
		return cadence{pause: RestPause}
	}
	return cadence{pause: ActivePause}
}

// keepsUp reports whether each node now has everything that the others had written at the earlier observation.
func keepsUp(w planner.World, before topology.Observation) bool {
	for _, from := range w.Observation.Nodes {
		was, _ := before.Node(from.Name)
		for _, to := range w.Observation.Nodes {
			sub, reads := to.From(from.Name)
			slot, _ := from.Slot(topology.SlotMesh, to.Name, "")
			current := reads && slot.Active && max(sub.Progress, slot.Confirmed) >= was.Flushed
			if from.Name != to.Name && !current {
				return false
			}
		}
	}
	return true
}

// AtRest reports whether every node takes part in the mesh, and no comparison is pending.
func AtRest(w planner.World) bool {
	for _, n := range w.Observation.Nodes {
		if !TakesPart(w, n.Name) || w.ComparisonPending(n.Name) {
			return false
		}
	}
	return true
}

// TakesPart reports whether a node is up, is the same server that the others know, and replicates with them.
func TakesPart(w planner.World, node string) bool {
	sameServer := !w.Replaced(node) && !w.Unproven(node)
	return w.Alive(node) && sameServer && !w.Fenced(node)
}

// AppliedOf returns the progress of each subscription.
func AppliedOf(obs topology.Observation) map[string]topology.LSN {
	out := map[string]topology.LSN{}
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			out[n.Name+" "+sub.Name] = sub.Progress
		}
	}
	return out
}

// shapeOf summarises an observation without the LSNs, which change all the time.
func shapeOf(w planner.World) string {
	var b strings.Builder
	for _, n := range w.Observation.Nodes {
		fmt.Fprintln(&b, n.Name,
			w.State(n.Name), n.Reachable, n.InRecovery, n.Identity, n.Fences, n.Gaps, n.Bars, n.Owed, n.Findings)
		for _, sub := range n.Subscriptions {
			fmt.Fprintln(&b, sub.Name, sub.Provider, sub.Enabled, sub.Halted, sub.Worker == topology.WorkerNone)
		}
		for _, slot := range n.Slots {
			fmt.Fprintln(&b, slot.Name, slot.Kind, slot.WALStatus)
		}
	}
	return b.String()
}

// Passes lets other components request a pass of the reconcile loop.
type Passes struct{ atOnce, early, grown chan struct{} }

// NewPasses returns Passes without a request.
func NewPasses() *Passes {
	return &Passes{atOnce: make(chan struct{}, 1), early: make(chan struct{}, 1), grown: make(chan struct{}, 1)}
}

// Now starts the next pass immediately. Several calls in a row result in one pass.
func (p *Passes) Now() { beat.Signal(p.atOnce) }

// Soon makes the next pass start within ActivePause of the last one, with a full observation.
func (p *Passes) Soon() { beat.Signal(p.early) }

// Written requests an early pass of the reconcile loop because a node's WAL has grown. It acts like soon, unless the
// mesh is steady (it has writes, and all links keep up).
func (p *Passes) Written() { beat.Signal(p.grown) }

// await waits until the next pass of the reconcile loop is due or ctx ends. began is the start of the last pass. It
// reports whether the next pass can use the cheaper observation (engine.Glance).
func (p *Passes) await(ctx context.Context, began time.Time, g cadence) (glance bool) {
	next := time.NewTimer(g.pause - time.Since(began))
	defer next.Stop()
	grown := p.grown
	if g.steady {
		grown = nil
	}
	for {
		select {
		case <-ctx.Done():
			return false
		case <-p.atOnce:
			return false
		case <-next.C:
			return g.steady
		case <-p.early:
		case <-grown:
		}
		if g.pause > ActivePause {
			next.Reset(ActivePause - time.Since(began))
		}
		g = cadence{pause: ActivePause}
	}
}
