package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/rules/term"
	"healer/topology"
)

// nodePlanFirst is how long a running recovery or rejoin gets to fix a stopped link before a link plan takes over.
const nodePlanFirst = 30 * time.Second

// linkCure says how links that have stopped for a given cause are healed.
type linkCure struct {
	// plan adds the steps to a plan that has its Links and Survivors.
	plan func(Plan, Trigger, topology.Observation, Policy) (Plan, *Refusal)
	// together is set if one plan heals all links with this cause. Otherwise each has its own.
	together bool
	// onRequest is set if a stopped link is not enough for a trigger, because package ladder decides when the cure is due.
	onRequest bool
}

// linkCures lists the causes that Healer can fix. Other causes are only reported, with their remedy.
func linkCures() map[topology.CauseKind]linkCure {
	return map[topology.CauseKind]linkCure{
		topology.CauseDuplicateKey: {plan: planDuplicates, together: true},
		topology.CauseApplyError:   {plan: planDuplicates, onRequest: true},
	}
}

// LinkTriggers lists the links to plan for: those that Healer has taken over, and stopped links whose cause it can fix. If
// either node of a link cannot be read, the link is left to that node's recovery.
func LinkTriggers(flows topology.Flows, obs topology.Observation, lost []string) (out []Trigger) {
	cures := linkCures()
	for _, n := range obs.Nodes {
		for _, sub := range n.Subscriptions {
			f, at, stopped := stoppedLink(flows, n, sub)
			cure, known := cures[f.Cause.Kind]
			if provider, _ := obs.Node(sub.Provider); !stopped || !known || cure.onRequest || !provider.Reachable {
				continue
			}
			if i := slices.IndexFunc(out, func(t Trigger) bool { return t.Links[0].Cause.Kind == f.Cause.Kind }); i >= 0 && cure.together {
				out[i].Links = append(out[i].Links, f)
				continue
			}
			out = append(out, Trigger{
				Kind: Link, Node: n.Name, Incarnation: fmt.Sprintf("%s from %s at %s", f.Cause.Kind, f.Provider, at), Lost: lost, Links: topology.Flows{f},
			})
		}
	}
	return out
}

// stoppedLink returns the link of a subscription and where it has stopped; false if it has not.
func stoppedLink(flows topology.Flows, n topology.NodeState, sub topology.Subscription) (topology.Flow, topology.LSN, bool) {
	f, _ := flows.Of(sub.Provider, n.Name)
	if pausedAtQuestion(sub) && f.Cause.Kind == sub.Takeover.Cause {
		return f, sub.Takeover.From, true
	}
	if sub.TakenOver() {
		return topology.Flow{
			Provider: sub.Provider, Subscriber: n.Name, Subscription: sub.Name, State: topology.FlowFailing, Since: f.Since,
			Cause: topology.Cause{Kind: sub.Takeover.Cause, Detail: "Healer has started to repair the link"},
		}, sub.Takeover.From, true
	}
	_, fenced := n.FenceOf(sub.Provider)
	passed := f.Cause.LSN != 0 && f.Cause.LSN < sub.Progress // the diagnosis is older than the observation
	return f, sub.Progress, f.State.Stopped() && !fenced && !passed
}

// pausedAtQuestion reports whether an attempt to heal the link ended with a question for the operator, and left the link taken
// over. Continuing then needs the same permission as starting.
func pausedAtQuestion(sub topology.Subscription) bool {
	return sub.TakenOver() && sub.Undecided() && sub.Progress > sub.Takeover.From
}

// linksBegun reports whether Healer has taken over one of the links and is still working on it.
func linksBegun(links topology.Flows, obs topology.Observation) bool {
	return slices.ContainsFunc(links, func(f topology.Flow) bool {
		n, _ := obs.Node(f.Subscriber)
		sub, _ := n.From(f.Provider)
		return sub.TakenOver() && !pausedAtQuestion(sub)
	})
}

// makeLink plans the healing of links with one cause.
func makeLink(p Plan, t Trigger, obs topology.Observation, pol Policy) (Plan, *Refusal) {
	cause := topology.Cause{Kind: topology.CauseDuplicateKey}
	if len(t.Links) > 0 {
		cause = t.Links[0].Cause
	} else if len(obs.Duplicates()) == 0 {
		return p, nil
	}
	cure, known := linkCures()[cause.Kind]
	if !known {
		return p, refuse(KindUnknown, t.Node, cause.Remedy, "Healer cannot automatically repair a link that has stopped because of %s", cause.Kind)
	}
	p.Fenced = true
	for _, n := range obs.Nodes {
		if n.Reachable && !n.InRecovery && !obs.Rebuilding(n.Name) && !slices.Contains(t.Lost, n.Name) {
			p.Survivors = append(p.Survivors, n.Name)
		}
	}
	for _, end := range endsOf(t.Links) {
		n, _ := obs.Node(end)
		if f, blocked := n.Blocked(); blocked {
			return p, refuse(NodeNotReady, end, f.Remedy, "%s cannot be repaired: %s is not ready: %s", p.linkNames(), end, f.Detail)
		}
		if !slices.Contains(p.Survivors, end) {
			return p, refuse(NodeNotReady, end, "healer status", "%s cannot be repaired until %s has rejoined", p.linkNames(), end).wait(true)
		}
	}
	return cure.plan(p, t, obs, pol)
}

// endsOf lists the nodes at either end of the links, sorted.
func endsOf(links topology.Flows) (out []string) {
	for _, f := range links {
		out = append(out, f.Provider, f.Subscriber)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// linkNames names the plan's links in a sentence.
func (p Plan) linkNames() string {
	names := make([]string, len(p.Links))
	for i, f := range p.Links {
		names[i] = f.Provider + " -> " + f.Subscriber
	}
	switch len(names) {
	case 0:
		return "duplicate rows"
	case 1:
		return "link " + names[0]
	default:
		return "links " + strings.Join(names, ", ")
	}
}

// title says what the plan is for.
func (p Plan) title() string {
	if p.Kind == Link || p.Kind == Relay {
		return "healing of " + p.linkNames()
	}
	if p.Kind == Schema {
		return "schema change of " + p.Node
	}
	return fmt.Sprintf("%s of %s", p.Kind, p.Node)
}

// linkCases decides about the stopped links. Healing that has begun is finished regardless of links.heal, because the
// subscriptions stay disabled until then.
func (w World) linkCases(acts bool) (out []Case) {
	var flows topology.Flows
	if w.Orders.Policy.HealLinks {
		flows = slices.DeleteFunc(w.Flows.Stopped(), w.leftToNodePlan)
	}
	for _, t := range w.withDuplicateTrigger(LinkTriggers(flows, w.Observation, w.Lost())) {
		reported := !w.Orders.Policy.HealLinks && len(t.Links) > 0 && !linksBegun(t.Links, w.Observation)
		if reported || slices.ContainsFunc(t.Links, w.heldByRejoin) {
			continue
		}
		c := Case{Trigger: t}
		c.Plan, c.Refusal = Make(t, w.Observation, w.linkPolicy(t))
		c.Run = acts && c.Refusal == nil && !c.Plan.Empty() && w.LinkAttempts.Due(c.Plan.ID, w.Now)
		out = append(out, c)
	}
	return out
}

// heldByRejoin reports whether a link was taken over by its provider's rejoin, which still has subscriptions to re-enable. The
// rejoin records the takeover on the server just as a duplicate does, so that an agent of any release can finish the work once
// the last of those subscriptions is released.
func (w World) heldByRejoin(f topology.Flow) bool {
	return w.State(f.Provider) == StateReturning && len(fencedOff(f.Provider, w.Observation)) > 0 && linksBegun(topology.Flows{f}, w.Observation)
}

// leftToNodePlan reports whether a link may have stopped because of a node's failure or return, and should not be healed now.
// The WAL of a replaced server must not be applied. And a recovery or rejoin is given time to remove the blocking rows that it
// has itself introduced.
func (w World) leftToNodePlan(f topology.Flow) bool {
	for _, end := range []string{f.Provider, f.Subscriber} {
		if state := w.State(end); state != StateUp && state != StateReturning || w.Replaced(end) || w.Unproven(end) {
			return true
		}
	}
	if w.Fenced(f.Subscriber) && term.WasDeposed(w.Observation, f.Subscriber) { // the blocking row may be from a transaction that will be undone
		return true
	}
	busy := slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		return len(n.Gaps) > 0 || w.State(n.Name) == StateReturning
	})
	return busy && w.Now.Sub(f.Since) < nodePlanFirst
}

// linkPolicy returns what operators allow for the links. A pause of either end applies.
func (w World) linkPolicy(t Trigger) Policy {
	pol, id := w.Orders.Policy, t.PlanID(w.Observation.Cluster)
	if linksBegun(t.Links, w.Observation) {
		return w.Orders.Begun(Plan{ID: id, Kind: Link})
	}
	ends := endsOf(t.Links)
	if len(ends) == 0 {
		ends = w.Observation.Names()
	}
	pol.Paused = slices.ContainsFunc(w.Orders.Paused, func(node string) bool { return node == "" || slices.Contains(ends, node) })
	if len(w.Orders.Approved[id]) > 0 {
		pol.Approved = []string{id}
	}
	return pol
}
