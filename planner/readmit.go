package planner

import (
	"fmt"
	"slices"

	"healer/topology"
)

// makeReadmit plans how to bring back a node whose WAL has diverged from what the others have applied from it. The plan is
// empty if a rejoin is enough.
//
// Invariants:
//   - The node is barred before anything else changes, and until all rows are equal. So a killed run leaves the node barred,
//     and the next run starts from the beginning.
//   - No row is written until the survey has found that no operator has to choose between rows.
func makeReadmit(p Plan, t Trigger, obs topology.Observation, pol Policy) (Plan, *Refusal) {
	m := memberOf(t, obs)
	refusal := firstRefusal(m.checkOthersReachable, m.checkUsable("start the server first"), m.checkTablesComplete, m.checkSameSystem)
	if refusal != nil {
		return p, refusal
	}
	p.Because, refusal = m.divergence(pol)
	if p.Because == "" {
		return p, refusal
	}
	refusal = firstRefusal(m.checkNoneLost, m.checkMajority, m.checkProvidersKnown, m.checkNoOtherRecovery, m.checkReconcilable)
	if refusal != nil {
		return p, refusal
	}
	p.Source, refusal = m.source()
	if refusal != nil {
		return p, refusal
	}
	p.Survivors, p.Readers, p.Fenced = m.peers(), m.peers(), true
	p.check()
	p.bar()
	p.fenceAll()
	p.stop()
	p.then(StepReserve, p.Node, "", "the sequences on %s generate no value that a row on another node already uses", p.Node)
	p.then(StepSurvey, p.Node, "", "the differing rows are known, and none needs an operator's decision")
	p.then(StepCompare, p.Node, "", "%s has the changes that it missed, and the other nodes have the changes that only it had", p.Node)
	p.sequences()
	p.then(StepJoin, p.Node, "", "%s replicates from the other nodes, using new slots", p.Node)
	p.back()
	p.then(StepVerify, p.Node, "", "the rows that were written meanwhile are equal too")
	p.letIn()
	return p, nil
}

// divergence explains why the node's rows must be reconciled with the others'. The explanation is empty if a rejoin is enough,
// or if the rejoin is refused for a reason that reconciling would not fix.
func (m member) divergence(pol Policy) (string, *Refusal) {
	t, asked := m.t, m.t.Asked
	t.Kind = Rejoin
	_, r := makeRejoin(Plan{Kind: Rejoin, Node: m.Name}, t, m.obs, pol)
	if r == nil && asked.Refused.Parted() && (World{Observation: m.obs}).Fenced(m.Name) {
		r = asked.Refused
	}
	if r == nil {
		r = checkLinkSlots(m.NodeState, m.obs)
	}
	switch {
	case r.Parted():
		return r.Why, nil
	case !asked.Force && r != nil && r.Reason == RecoveryUnfinished && !begun(m.obs, m.Name, true):
		r.Remedy = "wait until the agents have done that, or reconcile the rows now: healer node readmit " + m.Name + " --force --dry-run"
		return "", r
	case !asked.Force, r != nil && !slices.Contains([]Reason{IdentityUnknown, ComparisonWaits, RecoveryUnfinished}, r.Reason):
		return "", r
	case begun(m.obs, m.Name, false):
		return "", refuse(RecoveryUnfinished, m.Name, "wait for it to finish, or cancel it: healer recovery cancel ID",
			"a recovery of %s is still unfinished", m.Name).wait(true)
	}
	return "an operator has asked to reconcile the rows of " + m.Name + " with those of the other nodes", nil
}

// checkTablesComplete refuses a node with an unfinished rebuild, because its missing rows would be taken for deletions.
func (m member) checkTablesComplete() *Refusal {
	if !m.obs.Barred(m.Name, topology.BarRebuild) {
		return nil
	}
	return refuse(RebuildUnfinished, m.Name, "rebuild it again: "+rebuild(m.NodeState),
		"the rebuild of %s was not finished, so its tables are not complete", m.Name)
}

// checkSameSystem refuses a different server, which shares no history with the survivors. Request.Force does not override this.
func (m member) checkSameSystem() *Refusal {
	for _, n := range m.others {
		fence, _ := n.FenceOf(m.Name)
		if was := fence.Identity; was.Known() && m.Identity.Known() && was.SystemID != m.Identity.SystemID {
			return refuse(IdentityChanged, m.Name, rebuild(m.NodeState),
				"%s has system identifier %d, but %s was replicating from %d: it is a different server", m.Name, m.Identity.SystemID, n.Name, was.SystemID)
		}
	}
	return nil
}

// checkNoneLost refuses while any node is declared lost, even if it answers, because its recovery comes first.
func (m member) checkNoneLost() *Refusal {
	if len(m.t.Lost) == 0 {
		return nil
	}
	return refuse(NodeLost, m.t.Lost[0], "healer status", "%s is still considered failed", m.t.Lost[0]).wait(true)
}

// checkProvidersKnown refuses while a subscription with an unknown provider might be a link to or from the node. It would keep
// running alongside the new subscription.
func (m member) checkProvidersKnown() *Refusal {
	for _, n := range m.obs.Nodes {
		for _, p := range m.obs.Names() {
			if _, unknown := n.UnknownTo(p); unknown && (p == m.Name || n.Name == m.Name) {
				return refuse(ProviderUnknown, n.Name,
					"try again once the subscriptions on "+n.Name+" are connected, or use the subscription's host, port and database in the node's dsn",
					"cannot tell which subscription on %s replicates from %s", n.Name, p).wait(true)
			}
		}
	}
	return nil
}

// checkReconcilable refuses while the survivors differ in which of the node's transactions they have. There are exceptions:
//   - An earlier run has already passed this check, and may have subscribed the survivors to the node again.
//   - A survivor does not subscribe to the node. Reconciling gives it the missing rows.
//   - The node only lacks a slot and the subscriptions to it are not disabled. Reconciling covers that too.
func (m member) checkReconcilable() *Refusal {
	live := !(World{Observation: m.obs}).Fenced(m.Name) && HistoryDiverged(m.Name, m.obs, m.t.Memory) == nil
	if m.obs.Rebuilding(m.Name) || live && checkLinkSlots(m.NodeState, m.obs) != nil {
		return nil //nolint:nilerr // that refusal is the very reason for the readmission
	}
	return m.checkRecovered("reconcile the rows anyway: healer node readmit "+m.Name+" --force --dry-run", SoleSurvivor, LinkMissing)
}

// Readmission is the plan by which agents would bring back a node whose rejoin is refused.
type Readmission struct {
	Trigger Trigger
	Plan    Plan
	Refusal *Refusal
}

// readmission plans the readmission after a rejoin was refused; nil if agents do not readmit the node. Each start of the server
// gets its own plan ID, because the server may have been rewound again without being declared lost.
func (w World) readmission(t Trigger, refused *Refusal) *Readmission {
	if t.Kind != Rejoin || !refused.Parted() || !w.Orders.Policy.Readmit {
		return nil
	}
	n, _ := w.Observation.Node(t.Node)
	t.Kind, t.Leftover, t.Asked.Refused = Readmit, fmt.Sprint(n.Identity.Timeline, n.Identity.StartedAt), refused
	r := &Readmission{Trigger: t}
	r.Plan, r.Refusal = w.Plan(t)
	if stop, stopped := w.Stopped[r.Plan.ID]; stopped && r.Refusal == nil {
		r.Refusal = refuse(ChoiceNeeded, t.Node, stop.Remedy+"; after correcting the rows: healer recovery ack --failed "+t.Node,
			"the readmission of %s has stopped until an operator chooses which rows to keep (%s): healer recovery show %s", t.Node, stop.Reason, r.Plan.ID)
	}
	return r
}

// Shown returns the refusal to show to operators, and the plan that their orders must name. If the readmission is waiting for
// an operator, that is the readmission. Any other obstacle to it is appended to the reason for the refused rejoin.
func (c Case) Shown() (Plan, *Refusal) {
	r := c.Readmission
	switch {
	case r == nil || r.Refusal == nil:
		return c.Plan, c.Refusal
	case slices.Contains([]Reason{ModeAdvises, WasCancelled, ChoiceNeeded, FoundEmpty}, r.Refusal.Reason):
		return r.Plan, r.Refusal
	}
	with := *c.Refusal
	with.Why += fmt.Sprintf("; agents cannot %s it now (%s)", r.Trigger.Kind, r.Refusal.Reason)
	return c.Plan, &with
}
