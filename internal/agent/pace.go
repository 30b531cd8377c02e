package agent

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	"healer/planner"
	"healer/topology"
)

const (
	// activePause is the pause between passes while anything changes. It is the longest delay of
	// what no verdict reports.
	activePause = time.Second
	// restPause is the pause if nothing changes. It delays only what neither a verdict nor a node's
	// log shows, such as a dropped slot or a stopped worker.
	restPause = 10 * time.Second
	// restAfter is how long nothing must have changed before restPause applies.
	restAfter = 15 * time.Second
	// steadyAfter is how long a mesh must have been written, with nothing else changing, to count as steady.
	steadyAfter = 4 * time.Second
	// comparedPause is the pause on a steady mesh whose rows are compared continuously. That covers the short delays of
	// a link which it may hide.
	comparedPause = 2 * time.Second
	// freshWait is how long a status request waits for a new observation.
	freshWait = 300 * time.Millisecond
)

// pace decides how soon the mesh is observed again, and how closely. Only the reconcile loop uses it.
type pace struct {
	// steadyPause is the pause on a steady mesh.
	steadyPause time.Duration

	shape string
	// since is when the shape last changed, stirred when the mesh was last seen to be idle or not in order.
	since, stirred time.Time
	before         topology.Observation
}

// gait is how the loop goes on.
type gait struct {
	pause time.Duration
	// steady is set if the mesh is written, and all its links keep up. Then a glance shows what changes, and it is
	// no news that a log grows.
	steady bool
}

// after is the gait after a pass that has found this.
func (p *pace) after(w planner.World) gait {
	if now := shapeOf(w); now != p.shape {
		p.shape, p.since, p.stirred = now, w.Now, w.Now
	}
	// New progress has to be observed twice: before that, the provider could go back behind it
	// unnoticed.
	moved := !maps.Equal(appliedOf(w.Observation), appliedOf(p.before))
	if !moved || !atRest(w) || !keepsUp(w, p.before) {
		p.stirred = w.Now
	}
	p.before = w.Observation
	switch {
	case w.Now.Sub(p.stirred) >= steadyAfter:
		return gait{pause: p.steadyPause, steady: true}
	case !moved && atRest(w) && w.Now.Sub(p.since) >= restAfter:
		return gait{pause: restPause}
	}
	return gait{pause: activePause}
}

// keepsUp reports whether each node has by now what the others had written at an earlier observation.
func keepsUp(w planner.World, before topology.Observation) bool {
	for _, from := range w.Observation.Nodes {
		was, _ := before.Node(from.Name)
		for _, to := range w.Observation.Nodes {
			sub, reads := to.From(from.Name)
			slot, _ := from.Slot(topology.SlotMesh, to.Name, "")
			if from.Name != to.Name && (!reads || !slot.Active || max(sub.Progress, slot.Confirmed) < was.Flushed) {
				return false
			}
		}
	}
	return true
}

// atRest reports whether every node takes part, none was replaced, and nothing of any loss is left
// to do.
func atRest(w planner.World) bool {
	for _, n := range w.Observation.Nodes {
		if !takesPart(w, n.Name) || w.ComparisonPending(n.Name) {
			return false
		}
	}
	return true
}

// takesPart reports whether the node is alive, is the one that the others know, and exchanges changes with them.
func takesPart(w planner.World, node string) bool {
	return w.Alive(node) && !w.Fenced(node) && !w.Replaced(node) && !w.Unproven(node)
}

// appliedOf is the progress of each subscription.
func appliedOf(obs topology.Observation) map[string]topology.LSN {
	out := map[string]topology.LSN{}
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			out[n.Name+" "+sub.Name] = sub.Progress
		}
	}
	return out
}

// shapeOf is the observation without positions, which always move.
func shapeOf(w planner.World) string {
	var b strings.Builder
	for _, n := range w.Observation.Nodes {
		fmt.Fprintln(&b, n.Name, w.State(n.Name), n.Reachable, n.InRecovery, n.Identity, n.Fences, n.Gaps, n.Bars, n.Owed, n.Findings)
		for _, sub := range n.Subscriptions {
			fmt.Fprintln(&b, sub.Name, sub.Provider, sub.Enabled, sub.Halted, sub.Worker == topology.WorkerNone)
		}
		for _, slot := range n.Slots {
			fmt.Fprintln(&b, slot.Name, slot.Kind, slot.WALStatus)
		}
	}
	return b.String()
}

// passes lets other parts of the agent call for a pass of the reconcile loop.
type passes struct{ atOnce, early, grown chan struct{} }

func newPasses() *passes {
	return &passes{atOnce: make(chan struct{}, 1), early: make(chan struct{}, 1), grown: make(chan struct{}, 1)}
}

// now begins the next pass at once; several calls make one pass.
func (p *passes) now() { ring(p.atOnce) }

// soon makes the next pass begin within activePause of the last one, and read the mesh in full.
func (p *passes) soon() { ring(p.early) }

// written is soon, unless the mesh is steady.
func (p *passes) written() { ring(p.grown) }

func ring(bell chan<- struct{}) {
	select {
	case bell <- struct{}{}:
	default:
	}
}

// await waits until the next pass has to begin, given the start of the last one, or until ctx ends. It reports whether
// a glance is enough for that pass.
func (p *passes) await(ctx context.Context, began time.Time, g gait) (glance bool) {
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
		if g.pause > activePause {
			next.Reset(activePause - time.Since(began))
		}
		g = gait{pause: activePause}
	}
}
