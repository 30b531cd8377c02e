package planner

import (
	"slices"

	"healer/events"
	"healer/internal/rules/restore"
	"healer/topology"
)

// Make decides what to do about the trigger, given the observation and the policy. It returns one of:
//   - a plan with steps;
//   - an empty plan, if the mesh is already in the desired state;
//   - a refusal. The plan then has no steps, unless the policy refused it or the node was never seen. In those cases the steps
//     show what would have been done.
//
// The plan always has its ID, so that a refusal can be reported under it.
func Make(t Trigger, obs topology.Observation, pol Policy) (Plan, *Refusal) {
	p := Plan{
		ID: t.PlanID(obs.Cluster), Kind: t.Kind,
		Cluster: obs.Cluster, Node: t.Node, Incarnation: t.Incarnation, Links: t.Links,
		// Empty rather than nil, so that the JSON has [] and not null.
		Survivors: []string{}, Lanes: []Lane{}, Steps: []Step{},
	}
	makers := map[Kind]func(Plan, Trigger, topology.Observation, Policy) (Plan, *Refusal){
		Recovery: makeRecovery, Rejoin: makeRejoin, Readmit: makeReadmit, Rebuild: makeRebuild, Add: makeAdd, Drop: makeDrop, Link: makeLink, Schema: makeSchema,
	}
	maker, ok := makers[t.Kind]
	if !ok {
		return p, refuse(KindUnknown, t.Node, "ask for one of those kinds",
			"unknown kind of plan %q: expected recovery, rejoin, readmit, rebuild, add or drop", t.Kind)
	}
	if _, ok := obs.Node(t.Node); !ok {
		return p, refuse(NodeUnknown, t.Node, "healer config check shows the nodes",
			"%s is not a node of cluster %s", t.Node, obs.Cluster)
	}
	if r := restore.Of(obs); r.Unfinished() && t.Kind != Drop {
		// Any other plan could carry rows between the restored history and the abandoned one.
		return p, refuse(restore.Code, r.Node, "if the command was killed, run it again: healer node restore "+r.Node,
			"all nodes are being restored from %s, and accept no writes until that is finished", r.Node).wait(true)
	}
	made, refusal := maker(p, t, obs, pol)
	if refusal != nil {
		return p, refusal
	}
	if t.Kind == Recovery {
		made = made.listLeftOut(t, obs)
	}
	if made.Empty() {
		return made, nil
	}
	if refusal := pol.permit(made); refusal != nil {
		return made, refusal
	}
	return made, t.checkNeverSeen(obs, pol)
}

// checkNeverSeen refuses to start the recovery of a node that no agent has ever read, unless an operator has approved it. Nothing
// is lost without a recovery: replication resumes where it stopped when the node is back. A recovery would disable the
// subscriptions to the node, and nobody could then verify that the server which returns is the same one. A recovery that has
// already begun is finished.
func (t Trigger) checkNeverSeen(obs topology.Observation, pol Policy) *Refusal {
	begun := slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		_, fence := n.FenceOf(t.Node)
		_, gap := n.GapOf(t.Node)
		return fence || gap
	})
	if !t.Unseen || begun || slices.Contains(pol.Approved, t.PlanID(obs.Cluster)) {
		return nil
	}
	return refuse(NeverSeen, t.Node,
		"start "+t.Node+", and replication resumes by itself; or, if it is gone permanently: healer recovery run --failed "+
			t.Node+", then: healer node drop "+t.Node+" --dry-run",
		"%s has been down since before any agent started, so Healer would be unable to verify its identity when it returns; "+
			"no recovery starts automatically, and the subscriptions to it stay enabled",
		t.Node).wait(true)
}

// PlanID returns the ID of the trigger's plan, which is the same for every agent and every attempt. Each event is published
// only once per ID, so work left over from an earlier loss gets an ID of its own.
func (t Trigger) PlanID(cluster string) string {
	words := []string{cluster, string(t.Kind), t.Node, t.Incarnation}
	if t.Leftover != "" {
		words = append(words, "leftover", t.Leftover)
	}
	return events.Hash(words...)
}

// Shape distinguishes plans that have the same ID but do different things. An operator's approval is for one shape. LSNs are not
// part of it, because they keep growing until the survivors stop replicating from the lost node.
func (p Plan) Shape() string {
	words := []string{p.ID, p.Source}
	words = append(words, p.Survivors...)
	for _, l := range p.Lanes {
		words = append(words, "lane", l.Source, l.Target)
		if l.Rows {
			words = append(words, "rows")
		}
	}
	return events.Hash(words...)
}

// permit refuses what the operator does not allow. It is called only for a plan that has something
// to do.
func (pol Policy) permit(p Plan) *Refusal {
	what := "the " + p.title()
	if p.Kind == Rejoin && p.compares() {
		what = "the comparison of rows with " + p.Node
	}
	if p.Because != "" {
		what += " (" + p.Because + ")"
	}
	for _, node := range append(endsOf(p.Links), p.Node) {
		if slices.Contains(pol.Maintenance, node) {
			return refuse(Maintained, node, "healer node maintenance "+node+" --end", "%s is planned, but %s is in maintenance", what, node).wait(true)
		}
	}
	switch {
	case pol.Cancelled && p.Kind != Rejoin:
		return refuse(WasCancelled, "", "healer recovery ack "+p.ID, "%s is planned, but an operator has cancelled it", what).wait(true)
	case pol.Paused:
		return refuse(IsPaused, "", "healer resume", "%s is planned, but Healer is paused", what).wait(true)
	case pol.Mode == ModeAuto, pol.Mode == ModeAdvise && slices.Contains(pol.Approved, p.ID):
		return nil
	case pol.Mode == ModeAdvise && pol.Capped != "":
		return refuse(ModeAdvises, "", "healer recovery approve "+p.ID+"; to avoid approvals in future, "+
			"add a witness to the configuration file, or set detection.quorum: half",
			"%s is planned and waits for an operator's approval: %s", what, pol.Capped).wait(true)
	case pol.Mode == ModeAdvise:
		return refuse(ModeAdvises, "", "healer recovery approve "+p.ID,
			"%s is planned and waits for an operator's approval", what).wait(true)
	default:
		return refuse(ModeObserves, "", "set mode: auto in the configuration file and reload the agents",
			"%s is planned, but Healer is set to observe only", what)
	}
}

// quorate reports whether alive out of all configured nodes are enough for a recovery. Witnesses count too.
func (pol Policy) quorate(alive, all int) bool {
	alive, all = alive+pol.WitnessesAlive, all+pol.Witnesses
	// With an operator's approval half is enough.
	if pol.Quorum == QuorumHalf || pol.Capped != "" {
		return 2*alive >= all
	}
	return 2*alive > all
}
