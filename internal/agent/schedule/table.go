// Package schedule decides when an agent's work may run. Exclusions lists which kinds of work wait for each other. Table tracks
// the agent's plans: which are needed, which are running, when a failed one may be retried, and why one is refused.
//
// The package reads no clock and does no I/O. Nothing is persisted: a restarted agent recovers this state by running each plan
// once.
package schedule

import (
	"maps"
	"slices"
	"sync"
	"time"

	"healer/api"
	"healer/planner"
)

// queue is a group of plans that the planner decides on together. Which plans may run at the same time is listed in Exclusions.
type queue int

const (
	// nodes is the queue of recoveries, rejoins, readmissions and rebuilds.
	nodes queue = iota
	// links is the queue of plans for stopped links.
	links
	// relays is the queue of links that are forwarded through a third node. One plan serves all of them.
	relays
	// schemas is the queue of plans for schema changes.
	schemas
)

func queueOf(kind planner.Kind) queue {
	switch kind {
	case planner.Link:
		return links
	case planner.Schema:
		return schemas
	default:
		return nodes
	}
}

type key struct {
	queue queue
	plan  string
}

// row is what is known about one plan.
type row struct {
	key
	// node is the node that the plan is for. For a link plan it is a subscriber.
	node string
	// wanted is true if the planner's last decision included this plan.
	wanted  bool
	running *run
	attempt planner.Attempt
	// stop is the failure that ended this agent's last run of the plan, and that needs an operator. heard is one that an event has
	// reported since, at heardAt; it is only shown.
	stop, heard *planner.Refusal
	heardAt     time.Time
	// refusal is this agent's own reason for not running the plan. reported is the last reason that another agent has
	// published.
	refusal, reported *api.Refusal
	notice            notice
	// direction and relay are set only for relays. They have no back-off here, because the planner decides when they run.
	direction planner.Direction
	relay     planner.RelayNote
	// hopeless is set if the last round has failed in a way that no other can mend.
	hopeless bool
}

// Table holds the state of an agent's plans. It is safe for concurrent use.
type Table struct {
	cluster string
	// needsChoice reports whether a readmission that has failed with this error code needs an operator's decision.
	needsChoice func(code string) bool

	mu   sync.Mutex
	rows map[key]*row
	// cases has the planner's last decision for each queue.
	cases map[queue][]planner.Case
	// watches is set if the planner's last decision was that another agent acts.
	watches bool
	// marked is the last value passed to DecidedSchemas.
	marked *planner.Refusal
	// obstacles has the time since when each obstacle has been present; see Table.Yields.
	obstacles map[Obstacle]time.Time
}

// New returns an empty table.
func New(cluster string, needsChoice func(code string) bool) *Table {
	return &Table{
		cluster: cluster, needsChoice: needsChoice,
		rows: map[key]*row{}, cases: map[queue][]planner.Case{}, obstacles: map[Obstacle]time.Time{},
	}
}

// row returns the row of a plan, and creates it if necessary.
func (t *Table) row(q queue, plan, node string) *row {
	k := key{q, plan}
	if t.rows[k] == nil {
		t.rows[k] = &row{key: k, node: node}
	}
	return t.rows[k]
}

// of returns the table's entries (one row for each plan) that belong to the queue q.
func (t *Table) of(q queue) []*row {
	return slices.DeleteFunc(slices.Collect(maps.Values(t.rows)), func(r *row) bool { return r.queue != q })
}

// ofNode lists the rows of a node's recoveries, rejoins and readmissions.
func (t *Table) ofNode(node string) []*row {
	return slices.DeleteFunc(t.of(nodes), func(r *row) bool { return r.node != node })
}

// Inform adds the back-offs, stops and refusals to the planner's input.
func (t *Table) Inform(w *planner.World) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.Notes.Attempts, w.LinkAttempts, w.Stopped, w.Refused = t.attempts(nodes), t.attempts(links), map[string]planner.Refusal{}, nil
	for _, r := range t.of(nodes) {
		stop := r.stop
		if t.watches { // then the stop only decides what the status shows
			stop = r.failure()
		}
		if stop != nil {
			w.Stopped[r.plan] = *stop
		}
		if r.refusal != nil {
			w.Refused = append(w.Refused, r.node)
		}
	}
	for _, r := range t.of(relays) {
		if r.relay.Stopped != nil && !r.hopeless {
			continue
		}
		if r.refusal != nil && !r.refusal.Wait {
			w.Stopped[r.direction.PlanID(w.Observation.Cluster)] = planner.Refusal{Reason: planner.Reason(r.refusal.Reason)}
		}
	}
}

func (t *Table) attempts(q queue) planner.Attempts {
	out := planner.Attempts{}
	for _, r := range t.of(q) {
		if r.attempt.Pause > 0 {
			out[r.plan] = r.attempt
		}
	}
	return out
}

// DecidedNodes records the planner's decision about nodes. It clears the refusals of nodes that no longer need a plan, and the
// back-offs that the planner has lifted.
func (t *Table) DecidedNodes(d planner.Decision) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cases[nodes], t.watches = d.Cases, !d.Acts
	for _, r := range t.of(nodes) {
		r.wanted, r.attempt = false, d.Notes.Attempts[r.plan]
		if !slices.ContainsFunc(d.Cases, func(c planner.Case) bool { return c.Trigger.Node == r.node }) {
			r.refusal, r.notice = nil, notice{}
		}
	}
	for _, c := range d.Cases {
		for _, id := range t.plansOf(c) {
			t.row(nodes, id, c.Trigger.Node).wanted = true
		}
	}
	maps.DeleteFunc(t.rows, func(_ key, r *row) bool { return *r == row{key: r.key, node: r.node} })
}

// plansOf lists the ids of the plans that a case may lead to.
func (t *Table) plansOf(c planner.Case) []string {
	recovery := c.Trigger
	recovery.Kind = planner.Recovery // a returned node's recovery may have to be finished first
	ids := []string{c.Trigger.PlanID(t.cluster), recovery.PlanID(t.cluster)}
	if c.Unfinished != nil {
		ids = append(ids, c.Unfinished.Plan.ID)
	}
	if c.Readmission != nil {
		ids = append(ids, c.Readmission.Plan.ID)
	}
	return ids
}

// forgetLinkAfter is how long the failures of a link plan are remembered after the plan is no longer wanted. They cannot be
// forgotten at once, because after each attempt it takes a while to see that the link has stopped again.
const forgetLinkAfter = 5 * time.Minute

// DecidedLinks records the planner's decision about links, and forgets plans that have not been wanted for some time.
func (t *Table) DecidedLinks(w planner.World, d planner.Decision) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cases[links] = d.Links
	for _, r := range t.of(links) {
		r.wanted = false
	}
	for _, c := range d.Links {
		t.row(links, c.Plan.ID, c.Plan.Node).wanted = true
	}
	for _, r := range t.of(links) {
		switch {
		case !r.wanted && r.running == nil && w.Now.Sub(r.lastTried()) > forgetLinkAfter:
			delete(t.rows, r.key)
		case w.Orders.Retry:
			r.attempt = planner.Attempt{}
		}
	}
}

// Links returns the planner's last cases for links, followed by those for schemas. Each has its refusal, or else the failure
// that stopped its last run.
func (t *Table) Links() []planner.Case { return t.linksWith((*row).failure) }

func (t *Table) linksWith(failure func(*row) *planner.Refusal) []planner.Case {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := slices.Concat(t.cases[links], t.cases[schemas])
	for i, c := range out {
		if c.Refusal == nil {
			out[i].Refusal = failure(t.rows[key{queueOf(c.Plan.Kind), c.Plan.ID}])
		}
	}
	if first := len(t.cases[links]); first < len(out) && out[first].Refusal == nil {
		out[first].Refusal = t.marked
	}
	return out
}

// Readmission returns the readmission that the agent's reconcile loop last planned for a refused node, or nil. Callers cannot
// simply plan it again, because a single observation may not show why the node is refused.
func (t *Table) Readmission(node string) *planner.Readmission {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range t.cases[nodes] {
		if c.Trigger.Node == node {
			return c.Readmission
		}
	}
	return nil
}
