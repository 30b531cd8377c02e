package planner

import (
	"fmt"
	"slices"
	"strings"

	"healer/topology"
)

// Decision is what an agent does in one pass.
type Decision struct {
	// Acts is whether this agent carries out what follows. If not, another agent does, and this one
	// only shows it.
	Acts bool
	// Admit are the nodes that have returned and take part again.
	Admit []string
	// Over are the nodes whose cancelled recovery is over, because they take part again.
	Over []string
	// Cases are the nodes to plan for, losses first.
	Cases []Case
	// Links are the stopped links to plan for. Their plans run beside those of Cases.
	Links []Case
	// Chores come before them.
	Chores Chores
	// Notes are for the next pass.
	Notes Notes
}

// Case is what is decided about one node.
type Case struct {
	Trigger Trigger
	// Read is what has to be read first; then Decide is called again.
	Read Reading
	// Release is what a cancelled recovery has left, to be removed first.
	Release []Leftover
	// Unfinished is the rejoin that was refused because the node's recovery is not complete. Plan
	// is then that recovery, although the node is alive.
	Unfinished *Refused
	Plan       Plan
	Refusal    *Refusal
	// Bar are the nodes that have to mark the node as refused before anything is run.
	Bar []string
	// Run is set when the plan is to be run now.
	Run bool
	// Readmission is set if agents may take the refused node back by merging rows, or by filling an empty one.
	// Readmit is set when that plan is to be run now.
	Readmission *Readmission
	Readmit     bool
}

// Refused is a plan with the reason why it may not run.
type Refused struct {
	Plan    Plan
	Refusal *Refusal
}

// Decide says what is to be done now. An agent observes, decides, and does it.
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
	for _, t := range w.inTurn() {
		if !slices.Contains(d.Chores.Upgraded, t.Node) {
			d.Cases = append(d.Cases, w.decide(t, d.Acts))
		}
	}
	return d
}

// inTurn lists the triggers, of each kind those last whose plan has just failed or is not over: it
// may wait for what another plan does.
func (w World) inTurn() []Trigger {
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

// decide decides about one trigger. An agent that does not act reads only whether a node is empty.
func (w World) decide(t Trigger, acts bool) Case {
	c := Case{Trigger: w.Notes.complete(t, w.HoldDown, w.Now)}
	c.Trigger.Next = w.Next()
	left := ""
	if acts && slices.Contains(w.Orders.Cancelled, t.Node) {
		if c.Release, left = leftovers(c.Trigger, w.Observation); len(c.Release) > 0 {
			return c
		}
	}
	c.Plan, c.Refusal, c.Read = w.plan(c.Trigger, acts)
	if c.Read == "" && c.Refusal != nil && c.Refusal.Reason == RecoveryUnfinished {
		c = w.recoverFirst(c, acts)
	}
	if n, _ := w.Observation.Node(t.Node); w.needsMerge(t.Node) {
		c.Refusal = cutOff(n, w.Observation)
	}
	if c.Read == "" {
		c.Readmission, c.Read = w.refill(c.Trigger, c.Refusal)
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

// recoverFirst turns a rejoin into the recovery that it waits for. If the tables that were read for that refuse it for good,
// the rejoin is decided again with them: the node may have to send its transactions itself.
func (w World) recoverFirst(rejoin Case, acts bool) Case {
	c := rejoin
	c.Unfinished, c.Trigger.Kind = &Refused{c.Plan, c.Refusal}, Recovery
	c.Plan, c.Refusal, c.Read = w.plan(c.Trigger, acts)
	seen := w.Seen[c.Plan.ID]
	if c.Refusal == nil || c.Refusal.Wait || !seen.Tables {
		return c
	}
	w.Seen = map[string]Seen{rejoin.Plan.ID: seen}
	if rejoin.Plan, rejoin.Refusal, rejoin.Read = w.plan(rejoin.Trigger, acts); rejoin.Refusal != nil && rejoin.Refusal.Reason == RecoveryUnfinished {
		return c
	}
	return rejoin
}

// plan plans for a trigger with what operators have approved. They approve a shape; a plan that has
// begun is finished even if its shape has changed.
func (w World) plan(t Trigger, acts bool) (Plan, *Refusal, Reading) {
	pol := w.Orders.For(t.Node, w.Observation)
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
		changed.Why += "; it was approved when it was another plan, and is made anew: " + p.Summary()
		return p, &changed, ""
	}
}

// consider makes the plan from what was read for it so far. Before the survivors are fenced off a
// plan is an estimate, and nothing is read for it that could delay the fences.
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

// Plan is what this agent would plan for the trigger, from what was observed alone.
func (w World) Plan(t Trigger) (Plan, *Refusal) {
	p, refusal, _ := w.plan(t, false)
	return p, refusal
}

// Leftover is what a cancelled recovery has left on a node: a clone, or a gap mark.
type Leftover struct {
	Node string
	// Clone is a slot's name; empty for a gap mark, which ends at To.
	Clone string
	To    topology.LSN
	// Carried is how far the gap was carried without its rows being compared; 0 if nothing was
	// carried.
	From, Carried topology.LSN
}

// leftovers are the clones and marks of a cancelled recovery that have to be removed. If a part of
// a gap was carried and the node is still lost, the mark stays: only it says which rows the next
// recovery has to compare. kept describes those.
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
			parts = append(parts, fmt.Sprintf("%s has (%s, %s] of (%s, %s], not compared yet, and keeps its mark for the next run",
				n.Name, gap.From, sub.Progress, gap.From, gap.To))
			continue
		}
		release = append(release, out)
	}
	return release, strings.Join(parts, "; ")
}

// toBar are the nodes that have to mark a node as refused for good. Without the mark it would look
// like the lost node again once its log has grown, and the fences would be lifted. So the mark is
// made before anybody is fenced off from it.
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
