package planner

import (
	"fmt"
	"slices"

	"healer/topology"
)

// makeReadmit plans how a node is taken back whose log does not continue what the others have applied of it. The
// plan is empty if a rejoin will do.
//
// Invariants:
//   - the node is barred before anything else changes, and until all rows are equal. So a run that is
//     killed leaves a refused node, and the next one begins anew;
//   - no row is written before the survey has found that nobody has to choose.
func makeReadmit(p Plan, t Trigger, obs topology.Observation, pol Policy) (Plan, *Refusal) {
	m := memberOf(t, obs)
	refusal := firstRefusal(m.othersAnswer, m.fit("start it first"), m.whole, m.sameSystem)
	if refusal != nil {
		return p, refusal
	}
	if p.Because, refusal = m.parted(pol); p.Because == "" {
		return p, refusal
	}
	if refusal = firstRefusal(m.noneLost, m.majority, m.related, m.quiet, m.mergeable); refusal != nil {
		return p, refusal
	}
	if p.Source, refusal = m.source(); refusal != nil {
		return p, refusal
	}
	p.Survivors, p.Readers, p.Fenced = m.peers(), m.peers(), true
	p.check()
	p.bar()
	p.fenceAll()
	p.stop()
	p.then(StepReserve, p.Node, "", "%s gives out no number that a survivor's row has", p.Node)
	p.then(StepSurvey, p.Node, "", "it is known what differs, and nothing is left for a person to choose")
	p.then(StepCompare, p.Node, "", "%s has what it lacked, and the survivors what it has written since", p.Node)
	p.sequences()
	p.then(StepJoin, p.Node, "", "%s reads from the survivors, from new slots", p.Node)
	p.back()
	p.then(StepVerify, p.Node, "", "the rows that were written meanwhile are equal too")
	p.letIn()
	return p, nil
}

// parted says why the node's rows have to be merged. If that is empty, a rejoin will do, or it is refused for a
// reason that a merge does not remove.
func (m member) parted(pol Policy) (string, *Refusal) {
	t, asked := m.t, m.t.Asked
	t.Kind = Rejoin
	_, r := makeRejoin(Plan{Kind: Rejoin, Node: m.Name}, t, m.obs, pol)
	if r == nil && asked.Refused.Parted() && (World{Observation: m.obs}).Fenced(m.Name) {
		r = asked.Refused
	}
	if r == nil {
		r = cutOff(m.NodeState, m.obs)
	}
	switch {
	case r.Parted():
		return r.Why, nil
	case !asked.Force && r != nil && r.Reason == RecoveryUnfinished && !begun(m.obs, m.Name, true):
		r.Remedy = "wait until agents have done that, or merge the rows now: healer node readmit " + m.Name + " --force --dry-run"
		return "", r
	case !asked.Force, r != nil && !slices.Contains([]Reason{IdentityUnknown, ComparisonWaits, RecoveryUnfinished}, r.Reason):
		return "", r
	case begun(m.obs, m.Name, false):
		return "", refuse(RecoveryUnfinished, m.Name, "let it end, or give it up: healer recovery cancel ID",
			"a recovery of %s has an open gap", m.Name).wait(true)
	}
	return "an operator has asked to merge the rows of " + m.Name + " with the others'", nil
}

// whole refuses a node whose tables were being filled: what they lack would seem to be deleted.
func (m member) whole() *Refusal {
	if !m.obs.Barred(m.Name, topology.BarRebuild) {
		return nil
	}
	return refuse(RebuildUnfinished, m.Name, "rebuild it again: "+rebuild(m.NodeState),
		"the rebuild of %s was not finished, so its tables are not complete", m.Name)
}

// sameSystem refuses another server, which shares no history with the survivors. Not even force waives that.
func (m member) sameSystem() *Refusal {
	for _, n := range m.others {
		fence, _ := n.FenceOf(m.Name)
		if was := fence.Identity; was.Known() && m.Identity.Known() && was.SystemID != m.Identity.SystemID {
			return refuse(IdentityChanged, m.Name, rebuild(m.NodeState),
				"%s has system identifier %d, but %s was reading from %d: it is another server", m.Name, m.Identity.SystemID, n.Name, was.SystemID)
		}
	}
	return nil
}

// noneLost refuses while a node is judged lost, even one that answers: its recovery comes first.
func (m member) noneLost() *Refusal {
	if len(m.t.Lost) == 0 {
		return nil
	}
	return refuse(NodeLost, m.t.Lost[0], "healer status", "%s is still judged lost", m.t.Lost[0]).wait(true)
}

// related refuses while it is not known from whom a subscription reads that may be the node's, or lead to
// it: it would go on beside the new one.
func (m member) related() *Refusal {
	for _, n := range m.obs.Nodes {
		for _, p := range m.obs.Names() {
			if _, unknown := n.UnknownTo(p); unknown && (p == m.Name || n.Name == m.Name) {
				return refuse(ProviderUnknown, n.Name,
					"try again once the subscriptions of "+n.Name+" have a connection, or give the node's dsn the host, port and database of the subscription",
					"nothing shows which subscription of %s reads from %s", n.Name, p).wait(true)
			}
		}
	}
	return nil
}

// mergeable refuses while the survivors have different transactions of the node. An earlier run has found that
// they have not, and may have let them read from it again. What a survivor lacks because it does not read from
// the node, the merge gives it. So it does for a node that only lacks a slot, which nobody has fenced off.
func (m member) mergeable() *Refusal {
	live := !(World{Observation: m.obs}).Fenced(m.Name) && HistoryDiverged(m.Name, m.obs, m.t.Memory) == nil
	if m.obs.Rebuilding(m.Name) || live && cutOff(m.NodeState, m.obs) != nil {
		return nil //nolint:nilerr // that refusal is the reason for the merge
	}
	return m.healed("merge the rows all the same: healer node readmit "+m.Name+" --force --dry-run", SoleSurvivor, LinkMissing)
}

// Readmission is how agents would take back a node whose rejoin is refused.
type Readmission struct {
	Trigger Trigger
	Plan    Plan
	Refusal *Refusal
}

// readmission plans it, given the refusal of a trigger; nil if agents do not readmit the node. Each start of the
// server has a plan of its own, because it may have gone back again without being judged lost.
func (w World) readmission(t Trigger, refused *Refusal) *Readmission {
	if t.Kind != Rejoin || !refused.Parted() || !w.Orders.Policy.Readmit {
		return nil
	}
	n, _ := w.Observation.Node(t.Node)
	t.Kind, t.Leftover, t.Asked.Refused = Readmit, fmt.Sprint(n.Identity.Timeline, n.Identity.StartedAt), refused
	r := &Readmission{Trigger: t}
	r.Plan, r.Refusal = w.Plan(t)
	if stop, stopped := w.Stopped[r.Plan.ID]; stopped && r.Refusal == nil {
		r.Refusal = refuse(ChoiceNeeded, t.Node, stop.Remedy+"; after a correction: healer recovery ack --failed "+t.Node,
			"the readmit of %s has stopped until a person chooses which rows stand (%s): healer recovery show %s", t.Node, stop.Reason, r.Plan.ID)
	}
	return r
}

// Shown is the refusal that operators see, with the plan that their orders have to name. That is the readmission if
// it waits for them; any other obstacle to it is added to the reason why the node is refused.
func (c Case) Shown() (Plan, *Refusal) {
	r := c.Readmission
	switch {
	case r == nil || r.Refusal == nil:
		return c.Plan, c.Refusal
	case slices.Contains([]Reason{ModeAdvises, WasCancelled, ChoiceNeeded, FoundEmpty}, r.Refusal.Reason):
		return r.Plan, r.Refusal
	}
	with := *c.Refusal
	with.Why += fmt.Sprintf("; agents do not %s it now (%s)", r.Trigger.Kind, r.Refusal.Reason)
	return c.Plan, &with
}
