package planner

import (
	"fmt"
	"slices"

	"healer/topology"
)

// Backlog waits for a node that is away, for whatever reason. That will apply the others' backlogs side by side, in
// any order, and they apply its own late. Where these began can only be read before that, so it is marked.
type Backlog struct {
	// On gets the mark. Node has confirmed its log up to From, which is 0 if the slot is not known.
	Node, On string
	From     topology.LSN
	// Delayed is set if the node is not away, and only its link from On has fallen behind.
	Delayed bool
}

// backlogs are marked by each node's own agent, because the one that acts may be busy until the node is back. A pause or
// maintenance delays only the comparison. Nothing is done about a node that no agent has ever read.
func (w World) backlogs(acts bool) (out []Backlog) {
	for _, away := range w.Lost() {
		if w.Orders.Policy.Mode != ModeAuto || w.Observation.Rebuilding(away) || !w.Memory[away].Server().Known() {
			continue
		}
		for _, n := range w.Observation.Nodes {
			_, reads := n.From(away)
			if reads && w.marksBacklogs(n, acts) && !slices.ContainsFunc(n.OwedTo(away), wasAway) {
				slot, _ := n.Slot(topology.SlotMesh, away, "")
				out = append(out, Backlog{Node: away, On: n.Name, From: slot.Confirmed})
			}
		}
	}
	return append(out, w.delays(acts)...)
}

// marksBacklogs reports whether this agent marks them on a node.
func (w World) marksBacklogs(n topology.NodeState, acts bool) bool {
	_, blocked := n.Blocked()
	mine := n.Name == w.Self || acts && !slices.Contains(w.Agents, n.Name)
	return mine && !blocked && !n.InRecovery && w.Alive(n.Name)
}

// delays are the backlogs of links that have fallen behind, whatever holds them up. The subscriber will apply old changes
// over newer ones, and has skipped changes of rows that it lacks.
func (w World) delays(acts bool) (out []Backlog) {
	for _, link := range w.Behind {
		from, _ := w.Observation.Node(link.Provider)
		slot, kept := from.Slot(topology.SlotMesh, link.Subscriber, "")
		if w.Orders.Policy.Mode == ModeAuto && kept && slot.WALStatus != "lost" && w.exchanges(link) && w.marksBacklogs(from, acts) &&
			!slices.ContainsFunc(from.OwedTo(link.Subscriber), isBacklog) && !w.onlyBusy(link) {
			out = append(out, Backlog{Node: link.Subscriber, On: link.Provider, From: slot.Confirmed, Delayed: true})
		}
	}
	return out
}

// onlyBusy reports whether a link that is behind is at work on the changes of a single writer, as in a batch job. Behind one that
// has stopped, writes may wait that nobody sees.
func (w World) onlyBusy(link Direction) bool {
	flow, judged := w.Flows.Of(link.Provider, link.Subscriber)
	return judged && !flow.State.Stopped() && slices.Contains(w.InOrder, link)
}

// exchanges reports whether both ends of a link take part in the mesh. Other links are the business of a plan.
func (w World) exchanges(link Direction) bool {
	return !slices.ContainsFunc([]string{link.Provider, link.Subscriber}, func(node string) bool {
		return !w.Alive(node) || w.Fenced(node) || w.Replaced(node) || w.Unproven(node) || w.Observation.Rebuilding(node)
	})
}

// caughtUp reports whether the backlog of a link that was behind can be compared: it has moved, and no link would hold
// up a barrier. Until then nothing is planned, so that a plan never waits for what only a person can mend.
func (w World) caughtUp(on topology.NodeState, o topology.Owed) bool {
	from, _ := o.Backlog()
	if slot, kept := on.Slot(topology.SlotMesh, o.Node, ""); kept && slot.Confirmed == from {
		return false // an agent that has just started knows of no lag
	}
	for _, to := range w.Observation.Nodes {
		for _, sub := range to.Subscriptions {
			link := Direction{sub.Provider, to.Name}
			if (!sub.Enabled || slices.Contains(w.Behind, link)) && w.exchanges(link) {
				return false
			}
		}
	}
	return true
}

func isBacklog(o topology.Owed) bool {
	_, is := o.Backlog()
	return is
}

func wasAway(o topology.Owed) bool { return isBacklog(o) && !o.Delayed() }

// backlogHeld refuses to compare the rows of backlogs while a person holds one back: a row that is put in its
// place now would stop the apply worker later.
func backlogHeld(node string, with []topology.NodeState) *Refusal {
	if !slices.ContainsFunc(with, func(n topology.NodeState) bool { return slices.ContainsFunc(n.OwedTo(node), isBacklog) }) {
		return nil
	}
	for _, to := range with {
		for _, from := range with {
			switch sub, reads := to.From(from.Name); {
			case !reads || sub.Enabled || sub.Halted:
			case sub.TakenOver(): // nobody else may enable it
				return refuse(ComparisonWaits, node, "healer status",
					"the rows that were written while %s was away are to be compared, and link %s -> %s is being healed", node, from.Name, to.Name).wait(true)
			default:
				return refuse(ComparisonWaits, node, fmt.Sprintf("on %s: %s", to.Name, sub.Enable),
					"the rows that were written while %s was away are to be compared, and subscription %s of %s is disabled", node, sub.Name, to.Name).wait(true)
			}
		}
	}
	return nil
}
