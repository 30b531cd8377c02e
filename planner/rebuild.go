package planner

import (
	"slices"

	"healer/topology"
)

// makeRebuild plans how to refill a node from a survivor and bring it back.
//
// Invariants:
//   - No survivor subscribes to the node before its tables are complete.
//   - If a barred node has enabled subscriptions to all others, its tables are complete. That is why its subscriptions are
//     disabled before it is barred.
func makeRebuild(p Plan, t Trigger, obs topology.Observation, _ Policy) (Plan, *Refusal) {
	m := memberOf(t, obs)
	refusal := firstRefusal(m.checkOthersReachable, m.checkUsable("start an empty server at the node's DSN, and create the database that the DSN names"), m.checkMajority, m.checkNoOtherRecovery, m.checkReplaceable)
	if refusal != nil {
		return p, refusal
	}
	return m.fromSource(p)
}

// fromSource adds the steps that fill the node from a survivor and link it with all other nodes.
func (m member) fromSource(p Plan) (_ Plan, refusal *Refusal) {
	p.Source, refusal = m.source()
	if refusal != nil {
		return p, refusal
	}
	p.Survivors, p.Readers, p.Fenced, p.Resumed = m.peers(), m.peers(), true, m.filled()
	p.check()
	for _, n := range m.others {
		m.slotsOn(&p, n, func(s topology.Slot) bool { return s.Kind == topology.SlotMesh && s.To == m.Name })
		for _, f := range n.Fences {
			if f.Origin != m.Name {
				p.then(StepUnfence, n.Name, f.Origin, "%s replicates from %s again, which an earlier run had paused", n.Name, f.Origin)
			}
		}
	}
	if p.Kind == Add {
		p.Idle = nil // no existing slot can belong to a new node
	}
	if p.Resumed {
		p.Removes = nil
		p.bar()
	} else {
		p.fill()
	}
	p.then(StepCatchUp, p.Node, "", "%s has applied what the other nodes have committed since the snapshot", p.Node)
	p.back()
	p.then(StepVerify, p.Node, "", "all rows of %s equal those of %s", p.Node, p.Source)
	p.sequences()
	if p.Kind == Add {
		p.then(StepProtect, p.Node, "", "the recovery slots for %s exist, so a failure can be recovered even before the agents are reloaded", p.Node)
	}
	p.letIn()
	return p, nil
}

// fill adds the steps that end with the node's tables being complete.
func (p *Plan) fill() {
	p.stop()
	p.bar()
	p.fenceAll()
	p.then(StepClear, p.Node, "", "the tables of %s are empty, and its old slots are gone", p.Node)
	p.then(StepSchema, p.Node, "", "%s has the tables and publications of %s", p.Node, p.Source)
	p.then(StepSlots, p.Node, "", "the other nodes retain for %s the WAL that %s has not applied yet", p.Node, p.Source)
	p.then(StepCopy, p.Node, "", "%s has a snapshot of %s, and replicates from all other nodes starting at that snapshot", p.Node, p.Source)
}

// checkReplaceable refuses while the survivors differ in which of the node's transactions they have. Once the subscriptions are
// dropped, nobody could tell which survivor lacks what.
func (m member) checkReplaceable() *Refusal {
	if m.obs.Barred(m.Name, topology.BarRebuild) {
		return nil
	}
	return m.checkRecovered("use --force to give up the transactions that only some nodes have received", SoleSurvivor)
}

// filled reports whether an earlier run of the plan has copied all rows to this server.
func (m member) filled() bool {
	return m.obs.Barred(m.Name, topology.BarRebuild) && !slices.ContainsFunc(m.others, func(n topology.NodeState) bool {
		bar, _ := n.BarOf(m.Name)
		sub, _ := m.From(n.Name)
		return !sub.Enabled || bar.Identity.SystemID != m.Identity.SystemID
	})
}
