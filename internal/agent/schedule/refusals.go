package schedule

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"healer/api"
	"healer/planner"
)

// Patience is how long an obstacle that may go away by itself must last before it is reported: most
// are gone after one or two observations.
const Patience = 3 * time.Second

// notice is since when a plan is refused for one cause, and whether that was published.
type notice struct {
	cause     cause
	since     time.Time
	published bool
}

// cause tells refusals apart; the text of one may change without it being news.
type cause struct {
	reason      planner.Reason
	node, shape string
}

// about begins a new notice, unless it has that cause.
func (n *notice) about(c cause, now time.Time) {
	if n.cause != c {
		*n = notice{cause: c, since: now}
	}
}

// publish reports true the first time.
func (n *notice) publish() (first bool) {
	first, n.published = !n.published, true
	return first
}

// Shown is a plan's refusal as the API shows it.
func Shown(p planner.Plan, r planner.Refusal) *api.Refusal {
	out := &api.Refusal{Subject: p.Node, Reason: string(r.Reason), Node: r.Node, Why: r.Why, Remedy: r.Remedy, Wait: r.Wait, Recovery: p.ID}
	if r.Reason == planner.ModeAdvises {
		out.Plan = p.Shape()
	}
	return out
}

// Refuse records what the acting agent has found to refuse a plan; nil if nothing does. It reports whether the
// refusal has to be published now.
func (t *Table) Refuse(p planner.Plan, refusal *planner.Refusal, now time.Time) (publish bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !OfNode(p.Kind) { // Links has its refusal
		if refusal == nil {
			return false
		}
		r := t.row(queueOf(p.Kind), p.ID, p.Node)
		r.notice.about(cause{reason: refusal.Reason}, now)
		return r.notice.publish()
	}
	t.dropReported(p.Node) // this agent has read more
	r := t.refuseNode(p, refusal, now)
	if refusal == nil || refusal.Wait && !byPolicy(refusal.Reason) && now.Sub(r.notice.since) < Patience {
		return false
	}
	return r.notice.publish()
}

// RefuseQuietly records the refusal of a node that this agent would publish if it were the one that acts.
// Without one, the refusal of another agent stays, because that may have read the tables, unless
// there is nothing to do.
func (t *Table) RefuseQuietly(p planner.Plan, refusal *planner.Refusal, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.refuseNode(p, refusal, now); refusal == nil && p.Empty() {
		t.dropReported(p.Node)
	}
}

// refuseNode replaces the refusal of a node, which has at most one, whichever of its plans is refused.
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

// byPolicy reports whether an operator has to act: such a refusal does not go away by itself.
func byPolicy(r planner.Reason) bool {
	return r == planner.ModeAdvises || r == planner.ModeObserves || r == planner.IsPaused || r == planner.WasCancelled
}

// RefuseRelays replaces the refusals of relays. It returns the directions of the new ones that need a person.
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
		r.refusal.Plan = "" // no order can name a relay
		if r.notice.about(cause{reason: refusal.Reason}, now); !refusal.Wait && r.notice.publish() {
			publish = append(publish, d)
		}
	}
	return publish
}

// Refusals returns the current ones: of nodes, of links and of relays.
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

// OfNode reports whether plans of the kind are about a node that is lost, or joins the others.
func OfNode(k planner.Kind) bool { return k != planner.Link && k != planner.Schema }
