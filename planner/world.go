package planner

import (
	"slices"
	"strings"
	"time"

	"healer/topology"
)

// State is the detector's verdict about a node.
type State string

// The states that matter here. In any other state nothing is done about a node.
const (
	// StateUp: it takes part.
	StateUp State = "up"
	// StateFailed: it is lost.
	StateFailed State = "failed"
	// StateLeft: it was taken down on purpose.
	StateLeft State = "left"
	// StateReturning: it answers again after a failure, and does not take part yet.
	StateReturning State = "returning"
)

// Life is the verdict about one node.
type Life struct {
	Node  string
	State State
	// Incarnation names the life of the node that this is about.
	Incarnation string
}

// World is all that a pass of an agent decides on. It has only values: the same world gives the
// same decision on every agent.
type World struct {
	// Self is the agent that decides, Agents are those of live nodes.
	Self   string
	Agents []string
	// Lives has an entry for each node. It is read after the nodes were observed, so that no plan
	// relies on a life that has ended meanwhile.
	Lives       []Life
	Observation topology.Observation
	// Flows say of each link that is meant to deliver whether it does, and if not, why.
	Flows topology.Flows
	// Behind are the links on which changes have waited for some seconds, for whatever reason.
	Behind []Direction
	// InOrder are those of them whose backlog need not be marked: nothing shows a second writer, without which no change can
	// overtake another, and the continuous comparison repairs what it finds all the same.
	InOrder []Direction
	// Memory is what this agent remembers of each node from when it took part.
	Memory map[string]topology.Memory
	// Orders are what operators allow.
	Orders Orders
	// HoldDown is how long a node that is lost again right after its return has to wait.
	HoldDown time.Duration
	// Guard says when slots for a lost node are given up.
	Guard GuardLimits
	// Replayed has, by Crash.Key, the last crash that was dealt with, as in topology.Subscription.
	Replayed map[string]topology.LSN
	// Refused are the nodes with a current refusal.
	Refused []string
	// Stopped has, by the plan's id, the faults at which readmissions have stopped for a person's choice. Running
	// them again would only read all tables again.
	Stopped map[string]Refusal
	// LinkAttempts are those of the plans for links, which end between passes.
	LinkAttempts Attempts
	// Seen has, by the plan's id, what was read because an earlier decision of this pass needed it.
	Seen map[string]Seen
	// Notes are those of the pass before.
	Notes Notes
	Now   time.Time
}

// State is a node's state; empty if there is no verdict.
func (w World) State(node string) State {
	for _, l := range w.Lives {
		if l.Node == node {
			return l.State
		}
	}
	return ""
}

// Alive reports whether the node takes part and could be read.
func (w World) Alive(node string) bool {
	n, _ := w.Observation.Node(node)
	return w.State(node) == StateUp && n.Reachable
}

// Lost lists the nodes that are judged lost: the failed ones, and those that left on purpose
// and do not answer.
func (w World) Lost() []string {
	var out []string
	for _, l := range w.Lives {
		n, _ := w.Observation.Node(l.Node)
		if l.State == StateFailed || (l.State == StateLeft && !n.Reachable) {
			out = append(out, l.Node)
		}
	}
	return out
}

// Replaced reports whether a node that answers is not the one that others were reading from, fenced
// off or not.
func (w World) Replaced(node string) bool {
	return HistoryDiverged(node, w.Observation, w.Memory[node]) != nil
}

// Fenced reports whether a readable node has a fence, a gap mark or a bar of this one.
func (w World) Fenced(node string) bool {
	return slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		_, fence := n.FenceOf(node)
		_, gap := n.GapOf(node)
		_, bar := n.BarOf(node)
		return fence || gap || bar
	})
}

// ComparisonPending reports whether rows have still to be compared with the node. The backlog of a link counts once it is
// applied.
func (w World) ComparisonPending(node string) bool {
	return slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return !o.Delayed() || w.caughtUp(n, o) })
	})
}

// Readable reports whether every node that is not lost could be read, so that the absence of
// marks means that there are none.
func (w World) Readable() bool {
	lost := w.Lost()
	return !slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		return !n.Reachable && !slices.Contains(lost, n.Name)
	})
}

// Unsent is what no survivor has, for each node that is lost or fenced off.
func (w World) Unsent() map[string]topology.Unsent {
	lost, out := w.Lost(), map[string]topology.Unsent{}
	for _, n := range w.Observation.Nodes {
		if slices.Contains(lost, n.Name) || w.Fenced(n.Name) {
			out[n.Name] = Unsent(n.Name, lost, w.Observation, w.Memory[n.Name])
		}
	}
	return out
}

// acts reports whether this agent acts: the first by name. Those of lost or replaced nodes come
// last, because their memory may have gone back with the server, and those at the ends of a relayed link
// before them. Two agents that see different
// members may both act; then the lock on the laggard decides.
func (w World) acts() bool {
	lost := w.Lost()
	for _, n := range w.Observation.Nodes {
		if w.Replaced(n.Name) {
			lost = append(lost, n.Name)
		}
	}
	cut := w.relayEnds()
	turn := func(agent string) int {
		switch {
		case slices.Contains(lost, agent):
			return 2
		case slices.Contains(cut, agent):
			return 1
		}
		return 0
	}
	order := slices.Sorted(slices.Values(w.Agents))
	slices.SortStableFunc(order, func(a, b string) int { return turn(a) - turn(b) })
	return len(order) > 0 && order[0] == w.Self
}

// admissible lists the returned nodes that nobody is fenced off from, or will be: they are part of
// the mesh again, or have always been.
func (w World) admissible() []string {
	if !w.Readable() {
		return nil
	}
	var out []string
	for _, l := range w.Lives {
		n, _ := w.Observation.Node(l.Node)
		if l.State == StateReturning && n.Reachable && !w.Fenced(l.Node) && !w.Replaced(l.Node) && !w.unchecked(l.Node) {
			out = append(out, l.Node)
		}
	}
	return out
}

// Triggers lists what to plan for, losses first: a returned node may wait until the survivors are
// equal. A node that was replaced before anybody was fenced off from it gets a rejoin, which is
// refused.
func (w World) Triggers() []Trigger {
	lost := w.Lost()
	var losses, returns []Trigger
	for _, l := range w.Lives {
		t := Trigger{Node: l.Node, Incarnation: l.Incarnation, Lost: lost, Memory: w.Memory[l.Node]}
		switch {
		case l.State == StateFailed:
			t.Kind = Recovery
			t.Unseen = !t.Memory.Server().Known()
			losses = append(losses, t)
		case (l.State == StateReturning || l.State == StateUp) && w.Fenced(l.Node),
			l.State == StateUp && w.ComparisonPending(l.Node), w.Replaced(l.Node), w.needsMerge(l.Node):
			t.Kind = Rejoin
			if l.State != StateReturning {
				t.Leftover = w.earlierLosses(l.Node)
			}
			returns = append(returns, t)
		}
	}
	return append(losses, returns...)
}

// earlierLosses names the losses that have left something to do for a live node: its own, and those
// of others. There may be several in one life, and several crashes without a loss.
func (w World) earlierLosses(node string) string {
	of := []string{node}
	crashed := false
	for _, n := range w.Observation.Nodes {
		for _, o := range n.OwedTo(node) {
			crashed = crashed || o.Origin == node
			if o.Delayed() { // each delay is a matter of its own
				of = append(of, n.Name+o.Rows)
			}
			i := slices.IndexFunc(w.Lives, func(l Life) bool { return l.Node == o.Origin })
			if i >= 0 && !slices.Contains(of, w.Lives[i].Incarnation) {
				of = append(of, w.Lives[i].Incarnation)
			}
		}
	}
	slices.Sort(of[1:])
	n, _ := w.Observation.Node(node)
	for _, sub := range n.Subscriptions {
		if crashed && sub.Replayed != 0 {
			of = append(of, sub.Replayed.String())
		}
	}
	return strings.Join(of, " ")
}

// Next are the lost nodes whose own recovery is about to fence the survivors off from them:
// allowed, not refused, and not just failed. Others are left out, because waiting for them might
// never end.
func (w World) Next() (nodes []string) {
	for _, t := range w.Triggers() {
		pol := w.Orders.For(t.Node, w.Observation)
		allowed := pol.Mode == ModeAuto && !pol.Paused && !pol.Cancelled && !slices.Contains(pol.Maintenance, t.Node)
		if t.Kind == Recovery && allowed && !slices.Contains(w.Refused, t.Node) && !w.Notes.Attempts.Failing(t.PlanID(w.Observation.Cluster)) {
			nodes = append(nodes, t.Node)
		}
	}
	return nodes
}
