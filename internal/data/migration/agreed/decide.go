package agreed

import (
	"cmp"
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/postgres/mark"
)

// Work is one node's schema changes that other nodes still lack. That node is the origin, and the others are the targets.
type Work struct {
	Origin string
	// Schema is the origin's schema. The Work stays the same even if the origin changes its schema again.
	Schema  *catalog.Snapshot
	Targets []TargetWork
	// Confirmed is set if an operator has asked for the changes; see Question.Confirmed.
	Confirmed bool
}

// TargetWork is the part of a Work that concerns one target node.
type TargetWork struct {
	Node string
	// Changes are the changes that can be made now.
	Changes []ddl.Change
	// The schemas of the origin and of the target, from which Changes were planned.
	Origin, Target ddl.Side

	// Replaces has the IDs of the journal records that the target skips, because Changes already include their effect.
	Replaces []string

	// withheld has the keys, as returned by subject and scope, of the objects whose schema changes are left to an operator.
	withheld map[string]bool
	// shapeOnly is set for a node whose links are down. No rows arrive there, so only the stages up to ddl.Shape (rename, create
	// and alter) are applied.
	shapeOnly bool
}

// Left is a change that Healer does not make, and leaves to an operator.
type Left struct {
	Origin, Node string
	// Change.Problem has the reason.
	ddl.Change
}

// Decision says which schema changes must be applied where.
type Decision struct {
	// Works are in the order in which they should be done. Doing one can change what is left of the others.
	Works []Work
	// Left includes minor changes, which do not affect the status, only if the Question is Confirmed: an operator who asks
	// explicitly sees everything.
	Left []Left
	// Unfinished is set if an earlier plan has left records of unfinished work on the servers, between nodes whose links work, so
	// that links or rows still need attention.
	Unfinished bool
}

// Question is the input for a Decision. Sound are the nodes whose links work; only they can be the origin of a change.
type Question struct {
	Now   map[string]Reading
	Sound []string
	// Confirmed is set if an operator has asked for the changes. It allows drops that look like a mistake or a restore, and a
	// table swap that leaves the table empty for a while.
	Confirmed bool
	// Primary is the only node whose schema clients change, if there is one and its changes are recorded.
	Primary string
	// Behind has the pairs in which Node may still receive journal records that Peer already has. Until then, none of Peer's
	// changes are applied to Node from the catalogs.
	Behind map[Pair]bool
	// Stuck has, for each node, the journal records that wait behind a stopped link which only a plan can restart.
	Stuck map[string][]string
	// Irreplaceable has those of them whose effect the catalogs do not show. They are not skipped.
	Irreplaceable map[string]bool
}

// mayFollow reports whether the origin's changes may be applied to the node from the catalogs. They may not if the origin is only
// partway through applying the node's own migrations: its schema is then outdated, and copying it would undo them.
func (q Question) mayFollow(node, origin string) bool {
	trails := func(a, b string) bool { return q.Behind[Pair{a, b}] || len(q.Stuck[a]) > 0 }
	return !q.Behind[Pair{node, origin}] && (!trails(origin, node) || trails(node, origin))
}

// PartlyStuck reports whether one node's records are stuck, while another node still awaits the primary's. That one is usually about to
// count as stuck too, and a plan without it would fail at its link.
func (q Question) PartlyStuck() bool {
	for pair, behind := range q.Behind {
		if behind && pair.Peer == q.Primary && len(q.Stuck) > 0 && len(q.Stuck[pair.Node]) == 0 {
			return true
		}
	}
	return false
}

// Decide works out which nodes need which changes of other nodes. The schemas in q (each a Reading) must have been passed to
// Learn first.
func (m *Memory) Decide(q Question) (d Decision) {
	for _, origin := range q.Sound {
		r, read := q.Now[origin]
		if !read {
			continue
		}
		d.Unfinished = d.Unfinished || slices.ContainsFunc(r.Marks, func(s mark.Schema) bool { return slices.Contains(q.Sound, s.Peer) })
		w, left := m.workOf(origin, q)
		d.Left = append(d.Left, left...)
		if len(w.Targets) > 0 {
			d.Works = append(d.Works, w)
		}
	}
	m.order(d.Works, q)
	return d
}

// workOf plans the origin's changes for each target. A change that conflicts with one target is applied to none. If table drops
// look like a mistake or a restore, nothing at all is applied, because the same has happened to the views, functions, types and
// sequences.
func (m *Memory) workOf(origin string, q Question) (w Work, left []Left) {
	w = Work{Origin: origin, Schema: q.Now[origin].Schema, Confirmed: q.Confirmed}
	withheld := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(q.Now)) {
		l := TargetWork{
			Node: node, withheld: withheld, shapeOnly: !slices.Contains(q.Sound, node),
			Replaces: slices.DeleteFunc(slices.Clone(q.Stuck[node]), func(id string) bool { return q.Irreplaceable[id] }),
			Origin:   ddl.Side{Was: m.bases[Pair{origin, node}].schema, Now: w.Schema, Leads: origin == q.Primary},
			Target:   ddl.Side{Was: m.bases[Pair{node, origin}].schema, Now: q.Now[node].Schema, Leads: node == q.Primary},
		}
		if l.Origin.Was == nil || l.Origin.Was.Sign == w.Schema.Sign || !q.mayFollow(node, origin) {
			continue
		}
		l.Changes = ddl.Plan(l.Origin, l.Target)
		for _, c := range l.problems(q.Confirmed) {
			if c.Matters() || q.Confirmed {
				left = append(left, Left{origin, node, c})
			}
			withheld[scope(c)] = withheld[scope(c)] || c.Conflict
		}
		w.Targets = append(w.Targets, l)
	}
	if slices.ContainsFunc(left, func(l Left) bool { return l.Destructive }) {
		w.Targets = nil
	}
	for i, l := range w.Targets {
		w.Targets[i].Changes = l.allowed(l.Changes)
	}
	w.Targets = slices.DeleteFunc(w.Targets, func(l TargetWork) bool { return len(l.Changes) == 0 || l.wouldSplit(left) })
	return w, left
}

// wouldSplit reports whether the target would skip records although a change that one of them may make is left to an operator.
// It would then get the rows of a transaction without its DDL.
func (l TargetWork) wouldSplit(left []Left) bool {
	return len(l.Replaces) > 0 && slices.ContainsFunc(left, func(c Left) bool {
		return c.Node == l.Node && c.Matters() && c.Object().Kind != catalog.Other
	})
}

// fewTables is how many tables a migration may drop without confirmation, even if they are most of the database.
const fewTables = 2

// problems returns the changes that cannot be made. Unless confirmed is set, it adds the table drops that look like a restore or
// a mistake.
func (l TargetWork) problems(confirmed bool) (out []ddl.Change) {
	made := map[string]bool{}
	var drops []ddl.Change
	for _, c := range l.Changes {
		switch {
		case c.Stage == ddl.Manual:
			out = append(out, c)
		case c.Object().Kind != catalog.Table:
		case c.Op == ddl.Create:
			made[subject(c)] = true
		case c.Destructive && !confirmed:
			drops = append(drops, c)
		}
	}
	tables := 0
	for _, o := range l.Target.Now.Objects {
		if o.Kind == catalog.Table {
			tables++
		}
	}
	for _, c := range drops {
		switch {
		case made[subject(c)]:
			c.Problem = "the table was dropped and created again, which looks like a restore"
		case len(drops) > max(fewTables, tables/2):
			c.Problem = "most tables were dropped at once, which may be an accident"
		default:
			continue
		}
		out = append(out, c)
	}
	return out
}

// subject returns the key of the table that a change concerns, or else of its object.
func subject(c ddl.Change) string { return cmp.Or(c.Object().Within(catalog.Table), c.Object()).Key() }

// scope returns the key of what a conflict over the change blocks. A conflict over a comment or a grant must not block the
// table's migrations, because the status does not show such conflicts and so would not explain the delay.
func scope(c ddl.Change) string {
	if c.Matters() {
		return subject(c)
	}
	return "settings of " + c.Object().Key()
}

func (l TargetWork) allowed(all []ddl.Change) []ddl.Change {
	return slices.DeleteFunc(all, func(c ddl.Change) bool {
		return c.Stage == ddl.Manual || l.withheld[subject(c)] || l.withheld[scope(c)] || l.shapeOnly && c.Stage > ddl.Shape
	})
}

// Again plans the changes again for a newer schema of the target.
func (l TargetWork) Again(now *catalog.Snapshot) TargetWork {
	if now.Sign != l.Target.Now.Sign {
		l.Target.Now = now
		l.Changes = l.allowed(ddl.Plan(l.Origin, l.Target))
	}
	return l
}

// First returns a copy that has only the changes of ddl.First.
func (l TargetWork) First() TargetWork {
	l.Changes = l.allowed(ddl.First(l.Origin, l.Target))
	return l
}

// order sorts the works. Origins that themselves need another node's changes come last, because their schema may be outdated.
// Before them come origins that copied a column's values from another node, because that node knows more about the values. Ties
// go to the origin with the most recent agreement, because a node that was away knows least.
func (m *Memory) order(works []Work, q Question) {
	follows, copied, newest := map[string]int{}, map[string]int{}, map[string]int64{}
	for _, w := range works {
		if slices.ContainsFunc(q.Now[w.Origin].Marks, func(s mark.Schema) bool { return s.Meaning.Evidence != "" }) {
			copied[w.Origin] = 1
		}
		for _, l := range w.Targets {
			follows[l.Node], newest[w.Origin] = 1, max(newest[w.Origin], m.bases[Pair{w.Origin, l.Node}].turn)
		}
	}
	slices.SortStableFunc(works, func(a, b Work) int {
		return cmp.Or(
			cmp.Compare(follows[a.Origin], follows[b.Origin]), cmp.Compare(copied[a.Origin], copied[b.Origin]), cmp.Compare(newest[b.Origin], newest[a.Origin]),
		)
	})
}
