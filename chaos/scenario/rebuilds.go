package scenario

import (
	"time"

	"healer/chaos/fault"
	"healer/events"
	"healer/planner"
)

// refuse gives a follower a transaction that it cannot apply. It returns that node, and a step of its rebuild.
func (g *draw) refuse() (node, step string) {
	node = g.others(g.nodes[0])[0]
	g.add(Event{
		At: g.soon(), For: 3 * time.Minute, Until: string(events.NodeRejoined),
		Fault: fault.Fault{Kind: fault.ApplyRefuse, Node: node, Peer: string(Primary)},
	})
	return node, "step " + string(pick(g, rebuildSteps()...))
}

func rebuildSteps() []planner.StepKind {
	return []planner.StepKind{planner.StepClear, planner.StepSchema, planner.StepCopy, planner.StepCatchUp}
}

// loseSource kills the primary at a step of a rebuild. The clients must write only if a majority is left without the
// node that is being rebuilt.
func (g *draw) loseSource(step string) {
	g.add(Event{
		After: step, For: g.outage(), AwaitWrites: len(g.nodes)-2 > len(g.nodes)/2,
		Fault: fault.Fault{Kind: pick(g, fault.NodeKill, fault.ServerKill), Node: string(Primary)},
	})
}

func (g *draw) lostInRebuild() {
	_, step := g.refuse()
	g.loseSource(step)
}

func (g *draw) midRebuild() {
	node, step := g.refuse()
	g.mishap(step, 0, pick(g, node, g.others(g.nodes[0], node)[0]))
}

// rebuildOfConfirmer leaves the primary no quorum without the stopped node's agent, at the time when its rebuild is due.
func (g *draw) rebuildOfConfirmer() {
	node, step := g.refuse()
	primary := g.nodes[0]
	for _, other := range g.others(primary, node)[len(g.nodes)/2-1:] {
		for _, f := range starving(primary, other) {
			g.add(Event{After: string(events.RecoveryFailed), For: 20 * time.Second, Fault: f})
		}
	}
	g.loseSource(step)
}
