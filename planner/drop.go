package planner

import (
	"maps"
	"slices"

	"healer/topology"
)

// makeDrop plans the removal of the slots, subscriptions and marks (Healer's records on the servers) that the survivors keep for
// a lost node. The plan is empty if none are left.
func makeDrop(p Plan, t Trigger, obs topology.Observation, _ Policy) (Plan, *Refusal) {
	m := memberOf(t, obs)
	healed := func() *Refusal {
		return m.checkRecovered("use --force to drop the node anyway, and accept the losses listed")
	}
	if refusal := firstRefusal(m.checkDown, m.checkMajority, healed); refusal != nil {
		return p, refusal
	}
	p.Survivors, p.Fenced, p.Unverified = m.peers(), true, m.whyNotRecovered()
	for _, n := range m.others {
		m.objectsOn(&p, n)
	}
	for _, name := range t.Asked.Slots {
		if !slices.ContainsFunc(p.Removes, func(o Object) bool { return o.Kind == ObjectSlot && o.Node+"/"+o.Name == name }) {
			return p, refuse(SlotUnknown, "", "name it as NODE/SLOT, such as n2/sub_n1_from_n2", "--slot %s: there is no such logical slot", name)
		}
	}
	if len(p.Removes) > 0 {
		p.then(StepCheck, "", "", "%s is still down, and the plan is still valid", p.Node)
	}
	for _, s := range p.Survivors {
		if slices.ContainsFunc(p.Removes, func(o Object) bool { return o.Node == s }) {
			p.then(StepRemove, s, "", "%s has no slot, subscription or Healer record for %s", s, p.Node)
		}
	}
	return p, nil
}

// checkDown refuses a node whose server answers, or that any agent considers up.
func (m member) checkDown() *Refusal {
	if m.Reachable {
		return refuse(NodeAlive, m.Name, "stop the server permanently first; to replace its data instead: healer node rebuild "+m.Name+" --dry-run",
			"cannot drop %s, because its server is still running", m.Name)
	}
	for _, agent := range slices.Sorted(maps.Keys(m.t.Asked.Verdicts)) {
		if s := m.t.Asked.Verdicts[agent]; s != StateFailed && s != StateLeft && agent != m.Name {
			return refuse(NodeAlive, m.Name, "wait until all agents have declared it failed: healer node list",
				"the agent of %s has not declared %s failed: it reports the state %s", agent, m.Name, s).wait(true)
		}
	}
	return nil
}

// objectsOn adds a survivor's objects to the plan in the order of removal. Slots come first, because they retain WAL. Marks come
// last, so that a subscription stays recorded as disabled by Healer for as long as it exists.
func (m member) objectsOn(p *Plan, n topology.NodeState) {
	m.slotsOn(p, n, func(s topology.Slot) bool {
		return s.To == m.Name || s.Kind == topology.SlotClone && s.Origin == m.Name
	})
	for _, s := range n.Subscriptions {
		if s.Provider == m.Name {
			p.Removes = append(p.Removes, Object{n.Name, ObjectSubscription, s.Name})
		}
	}
	for _, name := range m.t.Asked.Marks[n.Name] {
		p.Removes = append(p.Removes, Object{n.Name, ObjectMark, name})
	}
}
