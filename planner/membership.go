package planner

import (
	"fmt"
	"slices"
	"strings"

	"healer/events"
	"healer/internal/rules/term"
	"healer/topology"
)

// Request is what an operator's command adds to the trigger of a readmission, a rebuild or a drop.
type Request struct {
	// Force skips the requirement of a verified recovery, and readmits a node even if it looks intact.
	Force bool
	// From is the survivor that a rebuild copies; empty for any.
	From string
	// Keep is the node whose row wins where a duplicate has stopped a link; if empty, the later row wins.
	Keep string
	// Slots are slots on survivors that the node used to read from, as NODE/SLOT.
	Slots []string
	// Marks has, for a drop, the names of each survivor's marks (Healer's records on the server) about the node.
	Marks map[string][]string
	// Verdicts has the node's state according to each agent that answered.
	Verdicts map[string]State
	// Refused is why the agents do not let the node rejoin. They remember facts that a command cannot read from the servers.
	Refused *Refusal
}

// Object is something that a survivor keeps for another node.
type Object struct {
	Node string `json:"node"`
	Kind string `json:"kind"`
	Name string `json:"name"`
}

// The kinds of objects.
const (
	ObjectSlot         = "slot"
	ObjectSubscription = "subscription"
	ObjectMark         = "mark"
)

// member is a node that is to be added, readmitted, rebuilt or dropped. Its methods check the preconditions of those plans.
type member struct {
	topology.NodeState
	t      Trigger
	obs    topology.Observation
	others []topology.NodeState
}

func memberOf(t Trigger, obs topology.Observation) member {
	n, _ := obs.Node(t.Node)
	others := slices.DeleteFunc(slices.Clone(obs.Nodes), func(n topology.NodeState) bool { return n.Name == t.Node })
	return member{NodeState: n, t: t, obs: obs, others: others}
}

func (m member) peers() []string { return topology.Observation{Nodes: m.others}.Names() }

// firstRefusal runs checks until one refuses.
func firstRefusal(checks ...func() *Refusal) *Refusal {
	for _, check := range checks {
		if r := check(); r != nil {
			return r
		}
	}
	return nil
}

// then appends a step that depends on the previous one.
func (p *Plan) then(k StepKind, node, target, then string, args ...any) {
	var after []string
	before := "nothing is changed yet"
	if n := len(p.Steps); n > 0 {
		after, before = []string{p.Steps[n-1].ID}, p.Steps[n-1].Then
	}
	p.add(k, node, target, after, before, fmt.Sprintf(then, args...))
}

// checkOthersReachable refuses unless every other node can be read.
func (m member) checkOthersReachable() *Refusal {
	for _, n := range m.others {
		if !n.Reachable {
			return unanswering(n, "check that the server is running and accepts the DSN")
		}
	}
	return nil
}

// unanswering is the refusal for an unreachable node. It keeps only the last line of the driver's error, which
// lists every attempt.
func unanswering(n topology.NodeState, remedy string) *Refusal {
	problem := strings.TrimSpace(n.Problem)
	problem = strings.TrimSpace(problem[strings.LastIndex(problem, "\n")+1:])
	return refuse(NodeUnreachable, n.Name, remedy, "%s cannot be queried: %s", n.Name, problem).wait(true)
}

// checkUsable returns a check that refuses a server which cannot take part. start is the remedy if the server does not answer.
func (m member) checkUsable(start string) func() *Refusal {
	return func() *Refusal {
		if !m.Reachable {
			return unanswering(m.NodeState, start)
		}
		return ready(m.NodeState)
	}
}

// checkMajority refuses unless more than half of the configured nodes can be read.
func (m member) checkMajority() *Refusal {
	alive := 0
	for _, n := range m.obs.Nodes {
		if n.Reachable && !n.InRecovery {
			alive++
		}
	}
	// Half is enough to drop a node whose initial copy never finished, so that a single server can give up on its first peer.
	if 2*alive > len(m.obs.Nodes) || alive == len(m.others) && !m.Reachable && m.obs.Barred(m.Name, topology.BarRebuild) {
		return nil
	}
	return refuse(NoMajority, "", "start the other nodes",
		"only %d of %d configured nodes can be queried, and an operation that removes or replaces data needs a majority", alive, len(m.obs.Nodes)).wait(true)
}

// checkNoOtherRecovery refuses while some other node is fenced (Healer has disabled subscriptions to it), or a gap of it is open.
func (m member) checkNoOtherRecovery() *Refusal {
	for _, n := range m.others {
		for _, origin := range marked(n) {
			if origin != m.Name && !m.leftPaused(n, origin) {
				return refuse(RecoveryRunning, n.Name, "wait until "+origin+" has rejoined: healer status",
					"replication from %s is disabled, or its recovery is still running", origin).wait(true)
			}
		}
	}
	return nil
}

// marked returns the origins for which the node has a record of a disabled subscription or of an unfinished recovery.
func marked(n topology.NodeState) (origins []string) {
	for _, f := range n.Fences {
		origins = append(origins, f.Origin)
	}
	for _, g := range n.Gaps {
		origins = append(origins, g.Origin)
	}
	return origins
}

// leftPaused reports whether n's fence of origin must be left over from a rebuild that was killed while it took its snapshot.
func (m member) leftPaused(n topology.NodeState, origin string) bool {
	if term.WasDeposed(m.obs, origin) { // only its rejoin keeps its tail from the other nodes
		return false
	}
	o, _ := m.obs.Node(origin)
	_, fenced := n.FenceOf(origin)
	_, gap := n.GapOf(origin)
	return fenced && !gap && o.Reachable && !slices.Contains(m.t.Lost, origin) && m.obs.Barred(m.Name, topology.BarRebuild)
}

// source picks a survivor that reads from all others.
func (m member) source() (string, *Refusal) {
	if len(m.others) == 0 {
		return "", refuse(NoSource, "", "healer node add NAME --dsn DSN --dry-run", "%s is the only node", m.Name)
	}
	from, missing := m.t.Asked.From, ""
	for _, n := range m.others {
		if from != "" && n.Name != from {
			continue
		}
		i := slices.IndexFunc(m.others, func(p topology.NodeState) bool {
			sub, reads := n.From(p.Name)
			return p.Name != n.Name && !(reads && (sub.Enabled || m.leftPaused(n, p.Name)))
		})
		if i < 0 {
			return n.Name, nil
		}
		missing = n.Name + " does not replicate from " + m.others[i].Name
	}
	if missing == "" {
		return "", refuse(NodeUnknown, "", "name one of "+strings.Join(m.peers(), ", "), "--from %s: not one of the other nodes of the cluster", from)
	}
	return "", refuse(NoSource, "", "healer node list", "no node can serve as the source, because the source must replicate from all other nodes: %s", missing)
}

// whyNotRecovered explains why the node's recovery is not verified, or returns "" if it is. The waived reasons are ignored,
// whether they refuse the recovery or leave a survivor out of it.
func (m member) whyNotRecovered(waived ...Reason) string {
	if r := m.checkOthersReachable(); r != nil {
		return r.Why
	}
	p, r := Make(Trigger{Kind: Recovery, Node: m.Name, Lost: []string{m.Name}}, m.obs, Policy{Mode: ModeAuto})
	switch {
	case r != nil && slices.Contains(waived, r.Reason):
		return ""
	case r != nil:
		return r.Why + " (" + r.Remedy + ")"
	case !p.Empty():
		return "this remains to be done: " + p.Summary()
	}
	i := slices.IndexFunc(p.LeftOut, func(l events.LeftOut) bool {
		return !slices.Contains(waived, Reason(l.Reason)) && !m.forgottenBy(l.Node)
	})
	if i < 0 {
		return ""
	}
	return p.LeftOut[i].Node + " was left out: " + p.LeftOut[i].Why
}

// forgottenBy reports whether an earlier run of the plan has removed a survivor's subscription to the node and its slot for it.
func (m member) forgottenBy(survivor string) bool {
	n, _ := m.obs.Node(survivor)
	_, reads := n.From(m.Name)
	_, feeds := n.Slot(topology.SlotMesh, m.Name, "")
	return n.Reachable && !reads && !feeds
}

// checkRecovered refuses unless the node's recovery is verified or an operator forces the plan. forced
// describes the effect of forcing it.
func (m member) checkRecovered(forced string, waived ...Reason) *Refusal {
	why := m.whyNotRecovered(waived...)
	if why == "" || m.t.Asked.Force {
		return nil
	}
	return refuse(NotVerified, m.Name, "wait for the recovery to finish, or start it: healer recovery run --failed "+m.Name+"; or "+forced,
		"the recovery of %s has not been completed and verified: %s", m.Name, why)
}

// slotsOn adds a survivor's slots to the plan. Those that belong to the node or were named by the operator go to Removes.
// Unused slots that might have been the node's go to Idle.
func (m member) slotsOn(p *Plan, n topology.NodeState, belongs func(topology.Slot) bool) {
	for _, s := range n.Slots {
		switch o := (Object{n.Name, ObjectSlot, s.Name}); {
		case belongs(s), slices.Contains(m.t.Asked.Slots, n.Name+"/"+s.Name):
			p.Removes = append(p.Removes, o)
		case s.Kind == topology.SlotForeign && !s.Active:
			p.Idle = append(p.Idle, o)
		}
	}
}

// The steps that readmission and rebuild share.

func (p *Plan) check() {
	p.then(StepCheck, p.Node, "", "no other run is working on %s, the plan is still valid, and Healer's role has the required privileges", p.Node)
}

func (p *Plan) bar() {
	p.then(StepBar, p.Node, "", "the other nodes do not replicate from %s until the %s is complete", p.Node, p.Kind)
}

func (p *Plan) fenceAll() {
	for _, s := range p.Survivors {
		p.then(StepFence, s, "", "%s does not replicate from %s", s, p.Node)
	}
}

func (p *Plan) stop() { p.then(StepStop, p.Node, "", "%s replicates from no other node", p.Node) }

func (p *Plan) sequences() {
	p.then(StepSequences, p.Node, "", "the sequences on %s are ahead of the values in its tables", p.Node)
}

func (p *Plan) back() {
	p.then(StepBack, p.Node, "", "the other nodes replicate from %s, using new slots", p.Node)
}

func (p *Plan) letIn() {
	p.then(StepDrain, p.Node, "", "changes replicate in both directions between %s and each other node", p.Node)
	p.then(StepRelease, p.Node, "", "%s is no longer barred from the cluster", p.Node)
}
