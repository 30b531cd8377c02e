package planner

import (
	"fmt"
	"slices"

	"healer/topology"
)

// makeRecovery plans what to do about the loss of a node. The plan fences the survivors off (disables their subscriptions to the
// node), and brings them all to the watermark (the highest progress among them). Meanwhile each laggard has a gap mark, a record
// on its server that its recovery is unfinished.
//
// Invariants of the plan:
//   - No step acts on a lost node, or on one that could not be read.
//   - Progress is reliable only once all survivors are fenced off. Until then Fenced is false, and everything after the observe
//     step is an estimate.
//   - Each replay covers (From, To], and To never exceeds what its source has applied.
//   - A gap mark is removed only after a verify step has covered its rows, and not while a node that was left
//     out may still be up.
//   - The plan is empty if every survivor is fenced off and at the watermark, and no gap mark or clone is left.
func makeRecovery(p Plan, t Trigger, obs topology.Observation, pol Policy) (Plan, *Refusal) {
	nodes, refusal := alive(t, obs, t.Silent)
	if refusal != nil {
		return p, refusal
	}
	all, refusal := survivors(t, nodes)
	if refusal != nil {
		return p, refusal
	}
	if pol.OneWriter {
		withoutTails(all, t.Node, obs)
	}
	lost := slices.Contains(t.Lost, t.Node)
	origin, _ := obs.Node(t.Node)
	out := checkExcluded(origin, nodes, obs, t.Memory)
	replaced := out != nil && !out.Wait // the node is up, but not as the server that the others were replicating from
	if refusal := checkSurvivors(t, obs, pol, nodes, all, replaced); refusal != nil {
		return p, refusal
	}
	for _, name := range t.Silent {
		if n, ok := obs.Node(name); ok && !n.Reachable && name != t.Node && !slices.Contains(t.Lost, name) {
			p.Absent = append(p.Absent, name)
		}
	}
	slices.Sort(p.Absent)
	p.Fenced = !slices.ContainsFunc(all, func(s survivor) bool { return !s.fenced || s.tail })
	for _, s := range all {
		p.Survivors = append(p.Survivors, s.Name)
		// Use the highest applied LSN. A confirmed LSN need not be the end of a transaction, so no replay could reach it.
		p.Watermark = max(p.Watermark, s.sub.Progress)
	}
	if replaced {
		p.Because = out.Why
		t.Held = "" // fence at once: its changes must no longer be applied
	} else {
		p.Unsent = Unsent(t.Node, t.Lost, obs, t.Memory)
	}
	if refusal := mayBegin(p, t, all); refusal != nil {
		return p, refusal
	}
	if refusal := pol.Only.fits(p, all); refusal != nil {
		return p, refusal
	}
	if len(nodes) == 1 && lost {
		return soleSurvivor(p, nodes, all)
	}
	p.Unsettled = lostButUnfenced(t, all)
	healed, markOnly, obstacle := planGaps(p, all, pol)
	if obstacle == nil {
		healed.Uncompared = uncompared(healed, markOnly)
		return recoverySteps(healed, all, releases(healed, nodes, markOnly)), nil
	}
	if p.Fenced {
		return p, obstacle
	}
	p.Foreseen = obstacle
	return recoverySteps(p, all, nil), nil
}

// uncompared returns the survivors with a gap mark and no replay, whose rows no other replay covers. A survivor that received
// no transaction is listed too, because rows may have been copied to it instead. The mark does not show that, since progress
// moves only after all rows are copied.
func uncompared(p Plan, markOnly []survivor) (out []Uncompared) {
	for _, s := range markOnly {
		u := Uncompared{Node: s.Name, Remedy: "healer verify compares the tables of the remaining nodes; " +
			"healer verify --repair --dry-run shows the changes that would make them equal"}
		switch {
		case s.sub.Progress <= s.mark.From:
			u.Why = fmt.Sprintf("%s is missing LSN range (%s, %s] of %s, and the only node that had those transactions has failed too. "+
				"None was replayed; if Healer was copying rows instead, it is not known which rows were copied", s.Name, s.mark.From, s.mark.To, p.Node)
		case len(p.Lanes) == 0:
			u.Why = fmt.Sprintf("%s received LSN range (%s, %s] of %s from a node that has since failed too, and no other node is left to verify those rows against",
				s.Name, s.mark.From, s.sub.Progress, p.Node)
		default:
			continue
		}
		out = append(out, u)
	}
	return out
}

// lostButUnfenced returns the other lost nodes that a survivor still subscribes to, and whose own recovery is about to fence
// them. A laggard may have received and skipped their changes to rows that the gap wrote, and the source will get those changes
// only if the nodes turn out to be up.
func lostButUnfenced(t Trigger, all []survivor) []string {
	var out []string
	for _, name := range t.Next {
		open := slices.ContainsFunc(all, func(s survivor) bool {
			sub, reads := s.From(name)
			return reads && sub.Enabled && !hasFence(s.NodeState, name, sub.Name)
		})
		if open && name != t.Node {
			out = append(out, name)
		}
	}
	slices.Sort(out)
	return out
}

// soleSurvivor plans for the only remaining node, so there is nothing to replay. The lost node is fenced anyway, so that it
// must prove its identity when it returns. A gap mark stays until there is a node to compare with.
func soleSurvivor(p Plan, nodes []topology.NodeState, all []survivor) (Plan, *Refusal) {
	if p.Fenced && slices.ContainsFunc(all, func(s survivor) bool { return s.mark != nil }) {
		return p, refuse(SoleSurvivor, nodes[0].Name, "start the other nodes, then: healer status",
			"%s is the only node left, so the rows that an earlier recovery of %s replayed on it cannot be verified against another node",
			nodes[0].Name, p.Node).wait(true)
	}
	return recoverySteps(p, all, clones(p.Node, nodes)), nil
}

// mayBegin refuses a recovery while another one runs, or right after the node came back.
func mayBegin(p Plan, t Trigger, all []survivor) *Refusal {
	for _, s := range all {
		if slices.Contains(s.Applying, p.Node) {
			return refuse(RecoveryRunning, s.Name, "healer recovery history shows it; healer recovery cancel stops it",
				"another recovery of %s is running: it holds the apply lock on %s", p.Node, s.Name).wait(true)
		}
	}
	if t.Held != "" && !p.Fenced {
		return refuse(RecentlyRecovered, p.Node, "wait, or lower recovery.hold_down in the configuration file and reload the agents",
			"%s has failed again shortly after it came back, so its recovery is delayed until %s", p.Node, t.Held).wait(true)
	}
	return nil
}

// checkSurvivors refuses a recovery without enough survivors, or of a node that is not lost.
func checkSurvivors(t Trigger, obs topology.Observation, pol Policy, nodes []topology.NodeState, all []survivor, replaced bool) *Refusal {
	lost := slices.Contains(t.Lost, t.Node)
	marked := slices.ContainsFunc(all, func(s survivor) bool { return s.mark != nil })
	open := slices.ContainsFunc(all, func(s survivor) bool { return !s.fenced })
	// If the node comes back during its recovery, the recovery continues: the node is fenced, so nothing changes, and the rows
	// that the gap wrote are compared before it sends newer changes. Without fences or marks there is no recovery to finish.
	if !lost && !replaced && !marked && (open || len(all) == 0) {
		return refuse(NodeAlive, t.Node, "healer status", "%s has not been declared failed: there is nothing to recover", t.Node)
	}
	voters := len(nodes)
	if !lost {
		voters++
	}
	switch {
	case len(nodes) == 0:
		return refuse(NoSurvivors, "", "start the other nodes", "no node of cluster %s is available, apart from %s", obs.Cluster, t.Node).wait(true)
	case !pol.quorate(voters, len(obs.Nodes)):
		return refuse(NoMajority, "", "start the other nodes, or set detection.quorum: half",
			"only %d of %d configured nodes are up, which is not a majority: they may be cut off from the others by a network failure",
			voters, len(obs.Nodes)).wait(true)
	}
	return nil
}
