package planner

import (
	"fmt"
	"slices"
	"strings"

	"healer/topology"
)

// Decision is what an agent does in one pass of its main loop.
type Decision struct {
	// Acts says whether this is the acting agent, which carries out the plans. Other agents only display them.
	Acts bool
	// Admit are the returned nodes that are part of the mesh again.
	Admit []string
	// Over are the nodes whose cancelled recovery no longer matters, because they are part of the mesh again.
	Over []string
	// Cases are the nodes to plan for, losses first.
	Cases []Case
	// Links are the stopped links to plan for. Their plans run concurrently with those of Cases.
	Links []Case
	// Chores are done before any plan.
	Chores Chores
	// Notes are what the agent must remember for the next pass of its main loop.
	Notes Notes
}

// Case is what is decided about one node.
type Case struct {
	Trigger Trigger
	// Read is additional data that the caller must read before it calls Decide again.
	Read Reading
	// Release are the leftovers of a cancelled recovery, which must be removed first.
	Release []Leftover
	// Unfinished is the rejoin that was refused because the node's recovery is not complete. Plan
	// is then that recovery, although the node is alive.
	Unfinished *Refused
	Plan       Plan
	Refusal    *Refusal
	// Bar are the nodes that must get a record on their server that bars this node from rejoining, before anything is run.
	Bar []string
	// Run is set when the plan is to be run now.
	Run bool
	// Readmission is set if agents may bring the refused node back, by reconciling its rows with the others' or by rebuilding
	// it if it is empty. Readmit is set if that plan is to be run now.
	Readmission *Readmission
	Readmit     bool
}

// Refused is a plan with the reason why it may not run.
type Refused struct {
	Plan    Plan
	Refusal *Refusal
}

// Decide says what an agent should do now. In each pass of its main loop, an agent observes the mesh, calls Decide, and acts on
// the result.
func Decide(w World) Decision {
	w.Notes = w.Notes.after(w)
	d := Decision{Acts: w.acts(), Admit: w.admissible(), Notes: w.Notes}
	d.Chores, d.Links = w.chores(d.Acts), w.linkCases(d.Acts)
	for _, node := range w.Orders.Cancelled {
		if w.State(node) == StateUp && w.Readable() && !w.Fenced(node) && !w.Replaced(node) {
			d.Over = append(d.Over, node)
		}
	}
	w.Orders.Cancelled = slices.DeleteFunc(slices.Clone(w.Orders.Cancelled), func(node string) bool { return slices.Contains(d.Over, node) })
	for _, t := range w.orderedTriggers() {
		if !slices.Contains(d.Chores.Upgraded, t.Node) {
			d.Cases = append(d.Cases, w.decide(t, d.Acts))
		}
	}
	return d
}

// orderedTriggers lists the triggers, recoveries first. Within each group, plans that have just failed or did not finish come
// last, because they may be waiting for another plan.
func (w World) orderedTriggers() []Trigger {
	all := w.Triggers()
	turn := func(t Trigger) int {
		n := 0
		if t.Kind != Recovery {
			n = 2
		}
		if w.Notes.Attempts.Failing(t.PlanID(w.Observation.Cluster)) {
			n++
		}
		return n
	}
	slices.SortStableFunc(all, func(a, b Trigger) int { return turn(a) - turn(b) })
	return all
}

// decide makes the Case for one trigger. For an agent that is not acting, the only additional reading is
// whether a node is empty.
func (w World) decide(t Trigger, acts bool) Case {
	c := Case{Trigger: w.Notes.complete(t, w.HoldDown, w.Now)}
	c.Trigger.Next = w.Next()
	c.Trigger.stuck = t.Kind == Rejoin && w.recoveryStuck(t)
	left := ""
	if acts && slices.Contains(w.Orders.Cancelled, t.Node) {
		c.Release, left = leftovers(c.Trigger, w.Observation)
		if len(c.Release) > 0 {
			return c
		}
	}
	c.Plan, c.Refusal, c.Read = w.plan(c.Trigger, acts)
	if c.Read == "" && c.Refusal != nil && c.Refusal.Reason == RecoveryUnfinished {
		c = w.recoverFirst(c, acts)
	}
	if n, _ := w.Observation.Node(t.Node); w.needsReadmission(t.Node) {
		c.Refusal = checkLinkSlots(n, w.Observation)
	}
	if c.Read == "" {
		c.Readmission, c.Read = w.planEmptyRebuild(c.Trigger, c.Refusal)
	}
	if c.Readmission == nil && c.Read != ReadContents {
		c.Readmission = w.readmission(c.Trigger, c.Refusal)
	}
	if c.Read != "" || !acts {
		return c
	}
	if c.Refusal != nil && c.Refusal.Reason == WasCancelled && left != "" {
		with := *c.Refusal
		with.Why += ": " + left
		c.Refusal = &with
	}
	if r := c.Readmission; r != nil {
		c.Readmit = r.Refusal == nil && !r.Plan.Empty() && w.Notes.Attempts.Due(r.Plan.ID, w.Now)
	}
	c.Bar = toBar(c.Trigger, c.Plan, c.Refusal, w.Observation)
	c.Run = c.Refusal == nil && !c.Plan.Empty() && w.Notes.Attempts.Due(c.Plan.ID, w.Now)
	c.Run = c.Run && (c.Trigger.Kind != Rejoin || !w.unchecked(t.Node))
	return c
}

// recoveryStuck reports whether a returned node need not wait for its recovery. The return has lifted the back-off, so
// the recovery has had one more attempt, in which it has seen what operators did and checked what a killed run left.
func (w World) recoveryStuck(t Trigger) bool {
	t.Kind = Recovery
	return w.Notes.Attempts.stuck(t.PlanID(w.Observation.Cluster), w.Now)
}

// recoverFirst replaces a rejoin with the recovery that it is waiting for. If the tables read for that recovery show that it
// can never succeed, the rejoin is decided again with those tables: the returned node may have to send the transactions itself.
func (w World) recoverFirst(rejoin Case, acts bool) Case {
	c := rejoin
	c.Unfinished, c.Trigger.Kind = &Refused{c.Plan, c.Refusal}, Recovery
	c.Plan, c.Refusal, c.Read = w.plan(c.Trigger, acts)
	seen := w.Seen[c.Plan.ID]
	if c.Refusal == nil || c.Refusal.Wait || !seen.Tables {
		return c
	}
	w.Seen = map[string]Seen{rejoin.Plan.ID: seen}
	rejoin.Plan, rejoin.Refusal, rejoin.Read = w.plan(rejoin.Trigger, acts)
	if rejoin.Refusal != nil && rejoin.Refusal.Reason == RecoveryUnfinished {
		return c
	}
	return rejoin
}

// plan makes the plan for a trigger, taking operators' approvals into account. An approval is for one version of what the plan
// does (Plan.Shape), but a plan that has begun is finished even if that has changed.
func (w World) plan(t Trigger, acts bool) (Plan, *Refusal, Reading) {
	pol := w.Orders.For(t.Node, w.Observation)
	if t.Kind == Rejoin { // an open gap exempts only the recovery from a pause
		pol.Paused = w.Orders.pauses(t.Node)
	}
	p, refusal, read := w.consider(t, pol, acts)
	if read != "" || refusal == nil || refusal.Reason != ModeAdvises {
		return p, refusal, read
	}
	shapes := w.Orders.Approved[p.ID]
	switch {
	case len(shapes) == 0:
		return p, refusal, ""
	case slices.Contains(shapes, p.Shape()), begun(w.Observation, p.Node, true):
		pol.Approved = []string{p.ID}
		return w.consider(t, pol, acts)
	default:
		changed := *refusal
		changed.Why += "; the plan has changed since it was approved, and is now: " + p.Summary()
		return p, &changed, ""
	}
}

// consider makes the plan from the data read so far. Until the survivors' subscriptions to the lost node are disabled, a plan is
// only an estimate, and no reading is requested that could delay disabling them.
func (w World) consider(t Trigger, pol Policy, acts bool) (Plan, *Refusal, Reading) {
	seen, ok := w.Seen[t.PlanID(w.Observation.Cluster)]
	if !ok {
		seen = Seen{Observation: w.Observation}
	}
	p, refusal, read := Consider(t, seen, pol)
	if !acts || read == ReadTables && !p.Fenced && !seen.Identity {
		read = ""
	}
	return p, refusal, read
}

// Plan returns what this agent would plan for the trigger, without requesting any additional reading.
func (w World) Plan(t Trigger) (Plan, *Refusal) {
	p, refusal, _ := w.plan(t, false)
	return p, refusal
}

// Leftover is what a cancelled recovery has left on a node: a clone, or a gap mark (the record on the server that its recovery is
// unfinished).
type Leftover struct {
	Node string
	// Clone is a slot's name; empty for a gap mark, which ends at To.
	Clone string
	To    topology.LSN
	// Carried is how far the gap was replayed without its rows being compared; 0 if nothing was replayed.
	From, Carried topology.LSN
}

// leftovers returns the clones and gap marks of a cancelled recovery that must be removed. If part of a gap was replayed and
// the node is still lost, the mark stays, because it is the only record of which rows the next recovery must compare. kept
// describes those marks.
func leftovers(t Trigger, obs topology.Observation) (release []Leftover, kept string) {
	var parts []string
	for _, n := range obs.Nodes {
		if !n.Reachable || n.InRecovery {
			continue
		}
		for _, s := range n.Slots {
			if s.Kind == topology.SlotClone && s.Origin == t.Node {
				release = append(release, Leftover{Node: n.Name, Clone: s.Name})
			}
		}
		gap, marked := n.GapOf(t.Node)
		if !marked {
			continue
		}
		sub, _ := n.From(t.Node)
		out := Leftover{Node: n.Name, To: gap.To, From: gap.From}
		if sub.Progress > gap.From {
			out.Carried = sub.Progress
		}
		if out.Carried != 0 && t.Kind == Recovery {
			parts = append(parts, fmt.Sprintf("%s has applied LSN range (%s, %s] out of (%s, %s]; "+
				"those rows are not compared yet, so the recovery stays recorded there as unfinished",
				n.Name, gap.From, sub.Progress, gap.From, gap.To))
			continue
		}
		release = append(release, out)
	}
	return release, strings.Join(parts, "; ")
}

// toBar returns the nodes that must get a mark permanently barring a rewound node. Without the mark, the node would look intact
// again once its WAL has grown, and the subscriptions to it would be enabled again. So the mark is made before any of them is
// disabled.
func toBar(t Trigger, p Plan, r *Refusal, obs topology.Observation) (nodes []string) {
	refused := r != nil && p.Kind == Rejoin && r.Reason == BehindWatermark
	if !refused && Rewound(p.Node, obs, t.Memory) == nil {
		return nil
	}
	begins := r == nil && !p.Empty()
	for _, n := range obs.Nodes {
		_, fenced := n.FenceOf(p.Node)
		_, reads := n.From(p.Node)
		_, barred := n.BarOf(p.Node)
		if !barred && (fenced || begins && reads) {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}
