// Package schedule has an agent's one table of plans: which are wanted, which run, when one that has failed is
// tried again, and what refuses it. It reads no clock and does no I/O. Nothing in it is stored: an agent that
// starts anew finds it out again with one run.
package schedule

import (
	"maps"
	"slices"
	"sync"
	"time"

	"healer/api"
	"healer/planner"
)

// queue is a group of plans that is decided together. The queues run side by side: a recovery may be waiting for a
// stopped or relayed link, and must not itself wait for the plans of other links.
type queue int

const (
	// nodes are recoveries, rejoins and readmissions. They run one after the other.
	nodes queue = iota
	// links are the plans for stopped links. They run at the same time, unless they share a link.
	links
	// relays are the directions that pass through a third node. One round serves all of them.
	relays
	// schemas are the plans for schema changes. They run one after the other.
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
	// node is what the plan is for; for a link, a subscriber.
	node string
	// wanted is set while the last decision asks for it.
	wanted  bool
	running *run
	attempt planner.Attempt
	// stop is the fault at which its last run, by any agent, has stopped for a person.
	stop *planner.Refusal
	// refusal is this agent's own. reported is the last one that another agent has published.
	refusal, reported *api.Refusal
	notice            notice
	// direction and relay are set for relays only, whose pace the planner sets.
	direction planner.Direction
	relay     planner.RelayNote
}

// Table is safe for concurrent use.
type Table struct {
	cluster string
	// needsChoice reports whether a readmission that fails with a code waits for a person.
	needsChoice func(code string) bool

	mu   sync.Mutex
	rows map[key]*row
	// cases are those of the last decision about each queue.
	cases map[queue][]planner.Case
	// marked is that of DecidedSchemas.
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

// row returns the row of a plan, and makes it if there is none.
func (t *Table) row(q queue, plan, node string) *row {
	k := key{q, plan}
	if t.rows[k] == nil {
		t.rows[k] = &row{key: k, node: node}
	}
	return t.rows[k]
}

// of lists the rows of a queue.
func (t *Table) of(q queue) []*row {
	return slices.DeleteFunc(slices.Collect(maps.Values(t.rows)), func(r *row) bool { return r.queue != q })
}

// ofNode lists the rows of a node's recoveries, rejoins and readmissions.
func (t *Table) ofNode(node string) []*row {
	return slices.DeleteFunc(t.of(nodes), func(r *row) bool { return r.node != node })
}

// Inform gives the planner the attempts and refusals that it decides on.
func (t *Table) Inform(w *planner.World) {
	t.mu.Lock()
	defer t.mu.Unlock()
	w.Notes.Attempts, w.LinkAttempts, w.Stopped, w.Refused = t.attempts(nodes), t.attempts(links), map[string]planner.Refusal{}, nil
	for _, r := range t.of(nodes) {
		if r.stop != nil {
			w.Stopped[r.plan] = *r.stop
		}
		if r.refusal != nil {
			w.Refused = append(w.Refused, r.node)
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

// DecidedNodes takes in what a pass has decided about nodes. The refusals of nodes that need no plan end, and so
// does each back-off that the planner has lifted.
func (t *Table) DecidedNodes(d planner.Decision) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cases[nodes] = d.Cases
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
	recovery.Kind = planner.Recovery // before a node is taken back its recovery may have to be finished
	ids := []string{c.Trigger.PlanID(t.cluster), recovery.PlanID(t.cluster)}
	if c.Unfinished != nil {
		ids = append(ids, c.Unfinished.Plan.ID)
	}
	if c.Readmission != nil {
		ids = append(ids, c.Readmission.Plan.ID)
	}
	return ids
}

// forgetLinkAfter is how long the failures of a link's plan are remembered once it is not wanted. After each
// attempt it takes a while until the link is found stopped again.
const forgetLinkAfter = 5 * time.Minute

// DecidedLinks takes in what was decided about links, and forgets the plans that are over.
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
		case !r.wanted && r.running == nil && w.Now.Sub(r.attempt.Next) > forgetLinkAfter:
			delete(t.rows, r.key)
		case w.Orders.Retry:
			r.attempt = planner.Attempt{}
		}
	}
}

// Links returns the cases of the last decision about links, and then those about schemas, each with what refuses it or has
// stopped its last run.
func (t *Table) Links() []planner.Case {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := slices.Concat(t.cases[links], t.cases[schemas])
	for i, c := range out {
		if c.Refusal == nil {
			out[i].Refusal = t.rows[key{queueOf(c.Plan.Kind), c.Plan.ID}].stop
		}
	}
	if first := len(t.cases[links]); first < len(out) && out[first].Refusal == nil {
		out[first].Refusal = t.marked
	}
	return out
}

// Readmission is what the last pass has planned for a refused node; nil if nothing. One observation may not show
// why the node is refused.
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
