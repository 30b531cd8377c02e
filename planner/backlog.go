package planner

import (
	"slices"

	"healer/internal/rules/undelivered"
	"healer/topology"
)

// Backlog is a request to record on a server, in a mark, where the changes begin that are queued for a node that is down, for
// whatever reason. When the node returns, it applies the backlogs of all its providers in parallel and in no defined order, and
// they apply its own changes late. So rows must be compared afterwards, and the LSN at which a backlog starts can only be read
// beforehand.
type Backlog struct {
	// On is the provider, which gets the mark. Node has confirmed On's WAL up to From, which is 0 if the slot is unknown.
	Node, On string
	From     topology.LSN
	// Delayed is set if Node is up, and only its link from On is lagging.
	Delayed bool
}

// backlogs returns the backlogs that this agent should mark. Each agent marks its own node, because the agent that runs the
// cluster's plans may be busy until the lost node is back. A pause or maintenance delays only the comparison, not the mark. A
// node that no agent has ever read is ignored.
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

// marksBacklogs reports whether this agent is responsible for marking backlogs on the node.
func (w World) marksBacklogs(n topology.NodeState, acts bool) bool {
	_, blocked := n.Blocked()
	mine := n.Name == w.Self || acts && !slices.Contains(w.Agents, n.Name)
	return mine && !blocked && !n.InRecovery && w.Alive(n.Name)
}

// delays returns the backlogs of lagging links, whatever the cause. The subscriber will apply old changes over newer ones, and
// may have skipped changes to rows that it does not have yet.
func (w World) delays(acts bool) (out []Backlog) {
	for _, link := range w.Behind {
		from, _ := w.Observation.Node(link.Provider)
		slot, kept := from.Slot(topology.SlotMesh, link.Subscriber, "")
		if w.Orders.Policy.Mode == ModeAuto && kept && undelivered.Readable(slot) && w.bothEndsInMesh(link) && w.marksBacklogs(from, acts) &&
			!slices.ContainsFunc(from.OwedTo(link.Subscriber), isBacklog) && !w.singleWriterLag(link) {
			out = append(out, Backlog{Node: link.Subscriber, On: link.Provider, From: slot.Confirmed, Delayed: true})
		}
	}
	return out
}

// singleWriterLag reports whether a lagging link is still making progress and only one node is writing, as in a batch job. A
// stopped link does not qualify, because writes that nobody can see may be queued behind it.
func (w World) singleWriterLag(link Direction) bool {
	flow, judged := w.Flows.Of(link.Provider, link.Subscriber)
	return judged && !flow.State.Stopped() && slices.Contains(w.InOrder, link)
}

// bothEndsInMesh reports whether both nodes of a link are healthy members of the mesh. Other links are handled by a plan.
func (w World) bothEndsInMesh(link Direction) bool {
	return !slices.ContainsFunc([]string{link.Provider, link.Subscriber}, func(node string) bool {
		return !w.Alive(node) || w.Fenced(node) || w.Replaced(node) || w.Unproven(node) || w.Observation.Rebuilding(node)
	})
}

// caughtUp reports whether the rows in the backlog of a lagging link can be compared: the link has made
// progress, and no link would block the wait for replication. Nothing is planned before that, so that no plan
// waits for something that only an operator can fix.
func (w World) caughtUp(on topology.NodeState, o topology.Owed) bool {
	from, _ := o.Backlog()
	if slot, kept := on.Slot(topology.SlotMesh, o.Node, ""); kept && slot.Confirmed == from {
		return false // no progress since the mark; an agent that has just started would not see the lag in w.Behind
	}
	for _, to := range w.Observation.Nodes {
		for _, sub := range to.Subscriptions {
			link := Direction{sub.Provider, to.Name}
			if (!sub.Enabled || slices.Contains(w.Behind, link)) && w.bothEndsInMesh(link) {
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

// backlogHeld refuses to compare rows while a link between the nodes waits for an operator, and those of backlogs also
// while Healer has taken one over.
func backlogHeld(node string, with []topology.NodeState) *Refusal {
	if why, remedy := undelivered.Among(with); why != "" {
		return refuse(ComparisonWaits, node, remedy, "rows cannot be compared with %s, because %s", node, why).wait(true)
	}
	if !slices.ContainsFunc(with, func(n topology.NodeState) bool { return slices.ContainsFunc(n.OwedTo(node), isBacklog) }) {
		return nil
	}
	for _, to := range with {
		for _, from := range with {
			if sub, _ := to.From(from.Name); sub.TakenOver() && !sub.Enabled && !sub.Halted {
				return refuse(ComparisonWaits, node, "healer status",
					"cannot compare the rows written while %s was down or lagging until link %s -> %s has been repaired", node, from.Name, to.Name).wait(true)
			}
		}
	}
	return nil
}
