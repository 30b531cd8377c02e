package planner

import (
	"slices"

	"healer/topology"
)

// Chores are what an agent does without a plan, whether it is the one that acts or not.
type Chores struct {
	// GiveUp are slots of its own node to drop, NearLimit those to warn of.
	GiveUp, NearLimit []SlotRelease
	// Resume are subscriptions of its own node to enable.
	Resume []Resumption
	// Crashes are to be remembered as dealt with.
	Crashes []Crash
	// Checks are to be begun, unless they are under way. Each agent makes its own.
	Checks []Check
	// Proven are the nodes to mark as that.
	Proven []string
	// Upgraded are the nodes whose server is to be accepted after a pg_upgrade. Nothing is planned for them before.
	Upgraded []string
	// Backlogs are to be marked.
	Backlogs []Backlog
}

func (w World) chores(acts bool) Chores {
	return Chores{
		GiveUp: w.toGiveUp(), NearLimit: w.nearLimit(), Resume: w.toResume(), Crashes: w.crashes(acts), Checks: w.checks(), Proven: w.proven(),
		Backlogs: w.backlogs(acts), Upgraded: w.upgraded(),
	}
}

// mayMend reports whether agents may change something on the node without being asked.
func (w World) mayMend(node string) bool {
	pol := w.Orders.For(node, w.Observation)
	return pol.Mode == ModeAuto && !pol.Paused && !slices.Contains(pol.Maintenance, node)
}

// Resumption enables a subscription that an extension has disabled at an error. PostgreSQL's apply
// workers retry by themselves; Spock stops at the first change of a missing row, which may only be late.
type Resumption struct {
	Subscription topology.Subscription
	// Bring is set if the rows that it misses are not just late, and are put there first.
	Bring bool
}

// Tried is its entry in Notes.Resumes: the pauses between attempts at the same position grow.
func (r Resumption) Tried() string {
	return "enable " + r.Subscription.Name + " at " + r.Subscription.Progress.String()
}

// Brought is its entry in Notes.Resumes once rows were put there: the next ones that it misses are
// probably not late either.
func (r Resumption) Brought() string { return "rows missed by " + r.Subscription.Name }

func (w World) toResume() (out []Resumption) {
	own, _ := w.Observation.Node(w.Self)
	if own.Engine == "" || !w.mayMend(w.Self) {
		return nil
	}
	// Rows come from the provider, which may lack a change of a node that is away.
	away := slices.ContainsFunc(w.Observation.Names(), func(n string) bool { return !w.Alive(n) || w.Fenced(n) })
	for _, sub := range own.Subscriptions {
		r, tries := Resumption{Subscription: sub}, w.Notes.Resumes
		if _, fenced := own.FenceOf(sub.Provider); sub.Halted && !fenced && w.Alive(sub.Provider) && tries.Due(r.Tried(), w.Now) {
			r.Bring = !away && (tries.Failing(r.Tried()) || !tries.Due(r.Brought(), w.Now))
			out = append(out, r)
		}
	}
	return out
}

// Crash is one after which a subscription gets transactions again that it had applied: deleted rows
// come back with them, and newer ones are deleted. So all rows are compared with the node.
type Crash struct {
	Node         string
	Subscription topology.Subscription
	// Mark is set if the comparison has first to be marked on the provider. The agent that acts does
	// that. The others remember the crash when they see the mark, so as not to repeat it in their turn.
	Mark bool
}

// Key is its entry in World.Replayed.
func (c Crash) Key() string { return c.Node + " " + c.Subscription.Name }

func (w World) crashes(acts bool) (out []Crash) {
	for _, n := range w.Observation.Nodes {
		for _, sub := range n.Subscriptions {
			c := Crash{Node: n.Name, Subscription: sub, Mark: !owedWhole(w.Observation, n.Name)}
			fresh := sub.Replayed != 0 && sub.Replayed != w.Replayed[c.Key()]
			if fresh && w.Alive(n.Name) && w.Alive(sub.Provider) && (!c.Mark || acts && w.mayMend(n.Name)) {
				out = append(out, c)
			}
		}
	}
	return out
}

// owedWhole reports whether a mark has all rows compared with the node for its own sake.
func owedWhole(obs topology.Observation, node string) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Origin == node && o.Rows == "" })
	})
}
