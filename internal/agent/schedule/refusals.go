package schedule

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/planner"
)

// Patience is how long a temporary problem must last before it is reported. Most are gone after one or two observations.
const Patience = 3 * time.Second

// notice tracks since when a plan has been refused for the same cause, and whether that refusal has been published.
type notice struct {
	cause     cause
	since     time.Time
	published bool
}

// cause identifies a refusal. It leaves out the message, which may change without the refusal being a new one.
type cause struct {
	reason      planner.Reason
	node, shape string
}

// about starts the notice afresh, from now, if the cause of the refusal has changed.
func (n *notice) about(c cause, now time.Time) {
	if n.cause != c {
		*n = notice{cause: c, since: now}
	}
}

// publish marks the notice as published, and returns true if it was not before.
func (n *notice) publish() (first bool) {
	first, n.published = !n.published, true
	return first
}

// Shown converts a plan's refusal for the API.
func Shown(p planner.Plan, r planner.Refusal) *api.Refusal {
	out := &api.Refusal{Subject: p.Node, Reason: string(r.Reason), Node: r.Node, Why: r.Why, Remedy: r.Remedy, Wait: r.Wait, Recovery: p.ID}
	if r.Reason == planner.ModeAdvises {
		out.Plan = p.Shape()
	}
	return out
}

// Refuse records why the agent that runs the cluster's plans refuses to run one; refusal is nil if it does not. It reports
// whether the refusal has to be published now.
func (t *Table) Refuse(p planner.Plan, refusal *planner.Refusal, now time.Time) (publish bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !OfNode(p.Kind) { // Table.Links provides these refusals
		if refusal == nil {
			return false
		}
		r := t.row(queueOf(p.Kind), p.ID, p.Node)
		r.notice.about(cause{reason: refusal.Reason}, now)
		return r.notice.publish()
	}
	t.dropReported(p.Node) // this agent's own result is more recent
	r := t.refuseNode(p, refusal, now)
	if refusal == nil || refusal.Wait && !byPolicy(refusal.Reason) && now.Sub(r.notice.since) < patienceWith(refusal.Reason) {
		return false
	}
	return r.notice.publish()
}

// patienceWith is longer for another's recovery, which an agent meets when it starts: that is an alarm only if it hangs.
func patienceWith(reason planner.Reason) time.Duration {
	if reason == planner.RecoveryRunning {
		return time.Minute
	}
	return Patience
}

// RefuseQuietly records, on an agent that is not the acting one, the refusal that it would publish for a node. If refusal is
// nil, a refusal published by another agent is kept, because that agent may have inspected the tables. That one is dropped only
// once the plan has nothing to do.
func (t *Table) RefuseQuietly(p planner.Plan, refusal *planner.Refusal, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.refuseNode(p, refusal, now)
	if refusal == nil && p.Empty() {
		t.dropReported(p.Node)
	}
}

// refuseNode replaces the refusal of a node. A node has at most one refusal, across all of its plans.
func (t *Table) refuseNode(p planner.Plan, refusal *planner.Refusal, now time.Time) *row {
	var was notice
	for _, other := range t.ofNode(p.Node) {
		was = cmp.Or(was, other.notice)
		other.refusal, other.notice = nil, notice{}
	}
	r := t.row(nodes, p.ID, p.Node)
	if refusal != nil {
		r.refusal, r.notice = Shown(p, *refusal), was
		r.notice.about(cause{refusal.Reason, refusal.Node, r.refusal.Plan}, now)
	}
	return r
}

// byPolicy reports whether a refusal comes from the mode or from an operator's order, and so lasts until an operator acts.
func byPolicy(r planner.Reason) bool {
	return r == planner.ModeAdvises || r == planner.ModeObserves || r == planner.IsPaused || r == planner.WasCancelled
}

// RefuseRelays replaces the refusals of all relays. It returns the links whose refusal is new and needs an operator.
func (t *Table) RefuseRelays(refused map[planner.Direction]*planner.Refusal, now time.Time) (publish []planner.Direction) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.of(relays) {
		if refusal := refused[r.direction]; refusal == nil || refusal.Wait {
			r.refusal, r.notice = nil, notice{}
		}
	}
	for d, refusal := range refused {
		r := t.relayRow(d)
		r.refusal = Shown(planner.Plan{Node: d.Subscriber}, *refusal)
		r.refusal.Plan = "" // relays cannot be approved
		r.notice.about(cause{reason: refusal.Reason}, now)
		if !refusal.Wait && r.notice.publish() {
			publish = append(publish, d)
		}
	}
	return publish
}

// Refusals returns all current refusals: first those of nodes, then of links and schemas, then of relays.
func (t *Table) Refusals() []api.Refusal {
	out := t.refusalsOf(nodes)
	for _, c := range t.Links() {
		if c.Refusal != nil {
			out = append(out, *Shown(c.Plan, *c.Refusal))
		}
	}
	return append(out, t.refusalsOf(relays)...)
}

func (t *Table) refusalsOf(q queue) []api.Refusal {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := []api.Refusal{}
	for _, r := range t.of(q) {
		switch {
		case r.refusal != nil:
			out = append(out, *r.refusal)
		case r.reported != nil && r.wanted && !slices.ContainsFunc(t.ofNode(r.node), func(own *row) bool { return own.refusal != nil }):
			out = append(out, *r.reported)
		}
	}
	slices.SortFunc(out, func(a, b api.Refusal) int {
		return cmp.Or(strings.Compare(a.Subject, b.Subject), strings.Compare(a.Why, b.Why))
	})
	return out
}

// OfNode reports whether plans of this kind are about a node that is lost or is joining the mesh, as opposed to links or
// schemas.
func OfNode(k planner.Kind) bool { return k != planner.Link && k != planner.Schema }
