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
	// StateUp: the node is part of the mesh.
	StateUp State = "up"
	// StateFailed: it is lost.
	StateFailed State = "failed"
	// StateLeft: it was taken down on purpose.
	StateLeft State = "left"
	// StateReturning: it answers again after a failure, but has not rejoined yet.
	StateReturning State = "returning"
)

// Life is the detector's verdict about one node.
type Life struct {
	Node  string
	State State
	// Incarnation identifies the server instance that the verdict is about.
	Incarnation string
}

// World is the complete input for one pass of an agent's main loop. It contains only values, so the same World gives the same
// decision on every agent.
type World struct {
	// Self is the agent that decides. Agents are those of the nodes that are up.
	Self   string
	Agents []string
	// Lives has the verdict for each node. It is read after the observation, so that no plan relies on a server instance that
	// has ended in the meantime.
	Lives       []Life
	Observation topology.Observation
	// Flows say, for each link that should be replicating, whether it is, and if not, why.
	Flows topology.Flows
	// Behind are the links on which changes have waited for some seconds, for whatever reason.
	Behind []Direction
	// InOrder are the links in Behind whose backlog need not be recorded for a later comparison. Only one node is seen to write,
	// so no change can overtake another, and the continuous comparison would repair any difference anyway.
	InOrder []Direction
	// Memory is what this agent remembers about each node from when it was part of the mesh.
	Memory map[string]topology.Memory
	// Orders are what operators allow.
	Orders Orders
	// HoldDown is how long a node that is lost again right after its return has to wait.
	HoldDown time.Duration
	// Guard says when the slots for a lost node are dropped.
	Guard GuardLimits
	// Replayed has, by Crash.Key, the topology.Subscription.Replayed value of the last crash that was handled.
	Replayed map[string]topology.LSN
	// Refused are the nodes with a current refusal.
	Refused []string
	// Stopped has, by plan ID, the errors of readmissions that are waiting for an operator's choice. They are not retried,
	// because that would only scan all tables again. It also has, by Direction.PlanID, why this agent's relays are refused.
	Stopped map[string]Refusal
	// LinkAttempts is the back-off of link plans. It is separate from Notes because these plans finish between passes of the
	// agent's main loop.
	LinkAttempts Attempts
	// Seen has, by plan ID, the additional data that an earlier call of Decide in this pass asked for.
	Seen map[string]Seen
	// Notes are what the previous pass of the agent's main loop has left for this one.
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

// Replaced reports whether a node answers but is not the server that the others were replicating from, whether or not it is
// fenced (Healer has disabled the subscriptions to it).
func (w World) Replaced(node string) bool {
	return HistoryDiverged(node, w.Observation, w.Memory[node]) != nil
}

// Fenced reports whether any reachable node has one of these records (marks) about this node: that Healer has disabled the
// subscription to it, that its recovery is unfinished, or that it must not rejoin.
func (w World) Fenced(node string) bool {
	return slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		_, fence := n.FenceOf(node)
		_, gap := n.GapOf(node)
		_, bar := n.BarOf(node)
		return fence || gap || bar
	})
}

// ComparisonPending reports whether rows still have to be compared with the node. The backlog of a lagging link counts only
// once it has been applied.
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

// acts reports whether this is the acting agent, which is the first by name. Agents at the ends of a relayed link rank after
// the others. Agents of lost or replaced nodes rank last, because their stored state may have been rewound with the server. Two
// agents that see different members may both act; the lock on the laggard then lets only one proceed.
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

// admissible lists the returned nodes that are not fenced and will not need to be. They have rejoined the mesh,
// or never left it.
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

// Triggers lists what to plan for. Losses come first, because a returned node may have to wait until the survivors are equal. A
// node that was replaced before it was fenced gets a rejoin, which is then refused.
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
			l.State == StateUp && w.ComparisonPending(l.Node), w.Replaced(l.Node), w.needsReadmission(l.Node):
			t.Kind = Rejoin
			if l.State != StateReturning {
				t.Leftover = w.earlierLosses(l.Node)
			}
			returns = append(returns, t)
		}
	}
	return append(losses, returns...)
}

// earlierLosses returns a string that identifies the past incidents which have left work to do for a running
// node: its own losses and those of other nodes. One server instance can see several of them, and there can be
// several crashes without a loss.
func (w World) earlierLosses(node string) string {
	of := []string{node}
	crashed := false
	for _, n := range w.Observation.Nodes {
		for _, o := range n.OwedTo(node) {
			crashed = crashed || o.Origin == node
			if o.Delayed() { // each delay is a separate incident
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

// Next returns the lost nodes that are about to be fenced by their own recovery: it is allowed, not refused, and has not just
// failed. Other lost nodes are omitted, because a wait for them might never end.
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
