package planner

import (
	"slices"

	"healer/topology"
)

// Chores are the tasks that an agent does without a plan, even if it is not the one that runs the cluster's plans.
type Chores struct {
	// GiveUp are the slots to drop on the agent's own node. NearLimit are the slots to warn about.
	GiveUp, NearLimit []SlotRelease
	// Resume are the subscriptions to enable on the agent's own node.
	Resume []Resumption
	// StopStreaming are the names of the subscriptions on the agent's own node that are to get streaming = off.
	StopStreaming []string
	// Crashes are the server crashes, after which transactions are applied twice, that are to be recorded as handled.
	Crashes []Crash
	// Checks are the checks for lost transactions to start, unless they are already running. Each agent runs its own.
	Checks []Check
	// Proven are the nodes whose servers are to get a record that they have passed that check.
	Proven []string
	// Upgraded are the nodes whose new server is to be accepted after pg_upgrade. Nothing is planned for them until then.
	Upgraded []string
	// Backlogs are the records to store on the servers of where the changes begin that wait for a node that is down.
	Backlogs []Backlog
}

func (w World) chores(acts bool) Chores {
	return Chores{
		GiveUp: w.toGiveUp(), NearLimit: w.nearLimit(), Resume: w.toResume(), Crashes: w.crashes(acts), Checks: w.checks(), Proven: w.proven(),
		Backlogs: w.backlogs(acts), Upgraded: w.upgraded(), StopStreaming: w.streaming(),
	}
}

// mayActOn reports whether agents may change something on the node without being asked.
func (w World) mayActOn(node string) bool {
	pol := w.Orders.For(node, w.Observation)
	return pol.Mode == ModeAuto && !pol.Paused && !slices.Contains(pol.Maintenance, node)
}

// Resumption is a request to enable a subscription that a replication extension has disabled after an error. PostgreSQL's own
// apply workers retry automatically, but Spock stops at the first change to a missing row, even if that row is merely late.
type Resumption struct {
	Subscription topology.Subscription
	// Bring is set if enabling alone has not helped: the missing rows must first come by the other links, or be copied.
	Bring bool
}

// Tried returns the key in Notes.Resumes for the back-off between attempts to enable a subscription at the same LSN.
func (r Resumption) Tried() string {
	return "enable " + r.Subscription.Name + " at " + r.Subscription.Progress.String()
}

// Brought returns the key in Notes.Resumes that records that rows had to be brought. The next missing rows
// then probably have to be brought too.
func (r Resumption) Brought() string { return "rows missed by " + r.Subscription.Name }

func (w World) toResume() (out []Resumption) {
	own, _ := w.Observation.Node(w.Self)
	if own.Engine == "" || !w.mayActOn(w.Self) {
		return nil
	}
	if w.Observation.Rebuilding(w.Self) { // that plan stops and starts the subscriptions
		return nil
	}
	// Missing rows are copied from the provider, which may lack changes of a node that is down.
	away := slices.ContainsFunc(w.Observation.Names(), func(n string) bool { return !w.Alive(n) || w.Fenced(n) })
	for _, sub := range own.Subscriptions {
		r, tries := Resumption{Subscription: sub}, w.Notes.Resumes
		if _, fenced := own.FenceOf(sub.Provider); sub.Halted && !fenced && w.Alive(sub.Provider) && tries.Due(r.Tried(), w.Now) {
			if !sub.Enabled { // else the rows in the extension's log are those of an earlier error
				r.Bring = !away && (tries.Failing(r.Tried()) || !tries.Due(r.Brought(), w.Now))
			}
			out = append(out, r)
		}
	}
	return out
}

// streaming returns the own subscriptions that stream open transactions, which PostgreSQL can get wrong after a
// rollback to a savepoint. One that has skipped a transaction is left alone, because to alter it would hide that.
func (w World) streaming() (names []string) {
	own, _ := w.Observation.Node(w.Self)
	if own.InRecovery || !w.mayActOn(w.Self) {
		return nil
	}
	for _, sub := range own.Subscriptions {
		follows := sub.Enabled && sub.Provider != "" && w.Alive(sub.Provider)
		if follows && sub.Streams && !sub.Skipped {
			names = append(names, sub.Name)
		}
	}
	return names
}

// Crash is a server crash after which a subscription receives transactions that it had already applied. That brings back
// deleted rows and deletes newer ones, so all rows must be compared with the node.
type Crash struct {
	Node         string
	Subscription topology.Subscription
	// Mark is set if the comparison still has to be recorded, in a mark, on the provider, which the agent that runs the cluster's
	// plans does. The other agents record the crash when they see the mark, so that they do not handle it again when they take
	// over that role.
	Mark bool
}

// Key returns the crash's key in World.Replayed.
func (c Crash) Key() string { return c.Node + " " + c.Subscription.Name }

func (w World) crashes(acts bool) (out []Crash) {
	for _, n := range w.Observation.Nodes {
		for _, sub := range n.Subscriptions {
			c := Crash{Node: n.Name, Subscription: sub, Mark: !fullComparisonPending(w.Observation, n.Name)}
			fresh := sub.Replayed != 0 && sub.Replayed != w.Replayed[c.Key()]
			if fresh && w.Alive(n.Name) && w.Alive(sub.Provider) && (!c.Mark || acts && w.mayActOn(n.Name)) {
				out = append(out, c)
			}
		}
	}
	return out
}

// fullComparisonPending reports whether a mark requires all rows to be compared with the node because of its own loss or crash.
func fullComparisonPending(obs topology.Observation, node string) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool { return o.Origin == node && o.Rows == "" })
	})
}
