package ladder

import (
	"fmt"
	"slices"

	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// progress is how far a node has applied the primary's WAL.
func (in Input) progress(node string) topology.LSN {
	n, _ := in.World.Observation.Node(node)
	sub, _ := n.From(in.Primary)
	return sub.Progress
}

// inMesh reports whether a node is up, and no plan for its loss or return is pending.
func (in Input) inMesh(node string) bool {
	w := in.World
	return w.Alive(node) && !w.Fenced(node) && !w.Replaced(node) && !w.Unproven(node)
}

func (in Input) paused(node string) bool {
	return slices.ContainsFunc(in.World.Orders.Paused, func(p string) bool { return p == "" || p == node || p == in.Primary })
}

// mayChange reports whether this agent may act on a node without an operator.
func (in Input) mayChange(node string) bool {
	pol := in.World.Orders.Policy
	return in.Acts && pol.Mode == planner.ModeAuto && !in.paused(node) && !slices.Contains(pol.Maintenance, node)
}

// stopped returns the links from the primary whose apply workers fail at a transaction. A node that still lacks transactions of an
// earlier primary is left out, because it may fail for want of those.
func (in Input) stopped() topology.Flows {
	return slices.DeleteFunc(in.World.Flows.Stopped(), func(f topology.Flow) bool {
		n, _ := in.World.Observation.Node(f.Subscriber)
		sub, _ := n.From(f.Provider)
		fails := f.Cause.Kind == topology.CauseApplyError || f.Cause.Kind == topology.CauseSchema
		return f.Provider != in.Primary || !fails || n.Engine != "" || sub.TakenOver() || len(n.Gaps) > 0 || !in.inMesh(n.Name)
	})
}

// apply makes one plan for all the links, because they usually stop at the same transaction.
func (in Input) apply(stopped topology.Flows) *planner.Case {
	w := in.World
	t := planner.Trigger{Kind: planner.Link, Node: stopped[0].Subscriber, Incarnation: Code + " " + in.Primary, Lost: w.Lost()}
	pol := w.Orders.Policy
	for _, f := range stopped {
		f.Cause.Kind = topology.CauseApplyError // a table that the node lacks may be made by a later transaction
		t.Links = append(t.Links, f)
		t.Incarnation += fmt.Sprintf(" %s at %s", f.Subscriber, in.progress(f.Subscriber))
		pol.Paused = pol.Paused || in.paused(f.Subscriber)
	}
	if id := t.PlanID(w.Observation.Cluster); len(w.Orders.Approved[id]) > 0 {
		pol.Approved = []string{id}
	}
	c := &planner.Case{Trigger: t}
	c.Plan, c.Refusal = planner.Make(t, w.Observation, pol)
	c.Run = in.Acts && c.Refusal == nil && !in.SchemaChanging && w.LinkAttempts.Due(c.Plan.ID, w.Now)
	return c
}

// indispensable returns why a node must keep its rows; empty if another could take over with every commit that this one has confirmed.
func (in Input) indispensable(node string) string {
	obs := in.World.Observation
	for _, name := range obs.Names() {
		if !in.inMesh(name) {
			return name + " is down, or has not rejoined yet"
		}
	}
	primary, _ := obs.Node(in.Primary)
	n, _ := obs.Node(node)
	sub, _ := n.From(in.Primary)
	if slices.ContainsFunc(obs.Names(), func(other string) bool {
		stores := len(sub.Stores) == 0 || quorum.Receives(primary, other)
		return other != node && other != in.Primary && in.progress(other) >= in.progress(node) && stores && !term.WasBehind(obs, other)
	}) {
		return ""
	}
	return "no other node could replace the primary " + in.Primary + " without losing commits that " + node + " has received"
}

// Bar is a bar, and the node that stores it.
type Bar struct {
	On string
	topology.Bar
}

// announced returns the bars of a rebuild that has done no more than keep its node from confirming.
func (in Input) announced() (bars []Bar) {
	obs := in.World.Observation
	for _, on := range obs.Nodes {
		for _, b := range on.Bars {
			n, _ := obs.Node(b.Node)
			if b.Reason == Code && !obs.Rebuilding(b.Node) && subscribes(n) {
				bars = append(bars, Bar{On: on.Name, Bar: b})
			}
		}
	}
	return bars
}

// subscribes reports whether a node is seen to have no subscription that a rebuild has disabled.
func subscribes(n topology.NodeState) bool {
	for _, sub := range n.Subscriptions {
		_, fenced := n.FenceOf(sub.Provider)
		active := sub.Enabled || sub.Halted || sub.TakenOver()
		if sub.Provider != "" && !active && !fenced {
			return false
		}
	}
	return n.Reachable
}

// begun returns the node whose rebuild is unfinished; empty if there is none.
func (in Input) begun() string {
	for _, name := range in.World.Observation.Names() {
		if name != in.Primary && Begun(in.World.Observation, name) {
			return name
		}
	}
	return ""
}

// Begun reports whether agents have begun to rebuild the server that now answers for a node, because it could not follow.
func Begun(obs topology.Observation, node string) bool {
	self, _ := obs.Node(node)
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.Bars, func(b topology.Bar) bool {
			return b.Node == node && b.Reason == Code && b.Identity.SystemID == self.Identity.SystemID
		})
	})
}
