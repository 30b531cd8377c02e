package agreed

import (
	"cmp"
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/postgres/mark"
)

// Work is what the other nodes lack of one node's changes.
type Work struct {
	Author string
	// Schema is the author's. The work stays the same if that is changed again meanwhile.
	Schema *catalog.Snapshot
	Lanes  []Lane
	// Confirmed is that of the Question.
	Confirmed bool
}

// Lane is the part of the work for one node.
type Lane struct {
	Node string
	// Changes are those that can be made now.
	Changes []ddl.Change
	// Author and Follower are what they follow from.
	Author, Follower ddl.Side

	// Replaces has the records that the node does without, because these changes include theirs.
	Replaces []string

	// withheld has the scopes that are left to a person.
	withheld map[string]bool
	// shapeOnly is set for a node whose links do not work, so that no rows arrive there.
	shapeOnly bool
}

// Left is a change that is left to a person.
type Left struct {
	Author, Node string
	// Change has the Problem.
	ddl.Change
}

// Decision is what follows from the nodes' schemas.
type Decision struct {
	// Works are in the order in which they should be done. Each changes what the others have to do.
	Works []Work
	// Left has what does not count for the status only if the Question is Confirmed: an operator who asks is told of all.
	Left []Left
	// Unfinished is set if a plan has left links or rows of sound nodes to be looked after.
	Unfinished bool
}

// Question is what a Decision is made from. Only the Sound nodes can be authors.
type Question struct {
	Now   map[string]Reading
	Sound []string
	// Confirmed is an operator's word. It allows the drops that look like a mistake or a restore, and a table that is empty for a while.
	Confirmed bool
	// Behind has the nodes that may yet get recorded changes which a peer has. They follow none of its changes meanwhile.
	Behind map[Pair]bool
	// Stuck has, by node, the records that wait behind a link which only a plan can get going.
	Stuck map[string][]string
}

// mayFollow reports whether a difference between two nodes can be carried from the catalogs. An author that is partway through the
// node's own migrations has a schema that the node has left behind: to follow it would undo them.
func (q Question) mayFollow(node, author string) bool {
	trails := func(a, b string) bool { return q.Behind[Pair{a, b}] || len(q.Stuck[a]) > 0 }
	return !q.Behind[Pair{node, author}] && (!trails(author, node) || trails(node, author))
}

// Decide says who follows whom. Learn has to have had the readings.
func (m *Memory) Decide(q Question) (d Decision) {
	for _, author := range q.Sound {
		r, read := q.Now[author]
		if !read {
			continue
		}
		d.Unfinished = d.Unfinished || slices.ContainsFunc(r.Marks, func(s mark.Schema) bool { return slices.Contains(q.Sound, s.Peer) })
		w, left := m.workOf(author, q)
		if d.Left = append(d.Left, left...); len(w.Lanes) > 0 {
			d.Works = append(d.Works, w)
		}
	}
	m.order(d.Works, q)
	return d
}

// workOf plans for each follower. What is in conflict with one of them goes to none. If drops look like a mistake or a restore,
// nothing goes to any: the views, functions, types and sequences have had the same fate as the tables.
func (m *Memory) workOf(author string, q Question) (w Work, left []Left) {
	w = Work{Author: author, Schema: q.Now[author].Schema, Confirmed: q.Confirmed}
	withheld := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(q.Now)) {
		l := Lane{
			Node: node, withheld: withheld, shapeOnly: !slices.Contains(q.Sound, node), Replaces: q.Stuck[node],
			Author:   ddl.Side{Was: m.bases[Pair{author, node}].schema, Now: w.Schema},
			Follower: ddl.Side{Was: m.bases[Pair{node, author}].schema, Now: q.Now[node].Schema},
		}
		if l.Author.Was == nil || l.Author.Was.Sign == w.Schema.Sign || !q.mayFollow(node, author) {
			continue
		}
		l.Changes = ddl.Plan(l.Author, l.Follower)
		for _, c := range l.problems(q.Confirmed) {
			if c.Matters() || q.Confirmed {
				left = append(left, Left{author, node, c})
			}
			withheld[scope(c)] = withheld[scope(c)] || c.Conflict
		}
		w.Lanes = append(w.Lanes, l)
	}
	if slices.ContainsFunc(left, func(l Left) bool { return l.Destructive }) {
		w.Lanes = nil
	}
	for i, l := range w.Lanes {
		w.Lanes[i].Changes = l.allowed(l.Changes)
	}
	w.Lanes = slices.DeleteFunc(w.Lanes, func(l Lane) bool { return len(l.Changes) == 0 })
	return w, left
}

// fewTables is how many tables a deployment may drop, even if they are most of the database.
const fewTables = 2

// problems are the changes that cannot be made, and unless they are confirmed, the drops that a restore would cause.
func (l Lane) problems(confirmed bool) (out []ddl.Change) {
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
	for _, o := range l.Follower.Now.Objects {
		if o.Kind == catalog.Table {
			tables++
		}
	}
	for _, c := range drops {
		switch {
		case made[subject(c)]:
			c.Problem = "the table was dropped and made again, as by a restore"
		case len(drops) > max(fewTables, tables/2):
			c.Problem = "most tables were dropped"
		default:
			continue
		}
		out = append(out, c)
	}
	return out
}

// subject is the table that a change is about, or else its object.
func subject(c ddl.Change) string { return cmp.Or(c.Object().Within(catalog.Table), c.Object()).Key() }

// scope is what a conflict over a change holds up. One over a comment or a grant must not hold up the table's migrations, because
// the status would not say why.
func scope(c ddl.Change) string {
	if c.Matters() {
		return subject(c)
	}
	return "settings of " + c.Object().Key()
}

func (l Lane) allowed(all []ddl.Change) []ddl.Change {
	return slices.DeleteFunc(all, func(c ddl.Change) bool {
		return c.Stage == ddl.Manual || l.withheld[subject(c)] || l.withheld[scope(c)] || l.shapeOnly && c.Stage > ddl.Shape
	})
}

// Again is the lane for a newer schema of its node.
func (l Lane) Again(now *catalog.Snapshot) Lane {
	if now.Sign != l.Follower.Now.Sign {
		l.Follower.Now = now
		l.Changes = l.allowed(ddl.Plan(l.Author, l.Follower))
	}
	return l
}

// First is the lane with the changes of ddl.First.
func (l Lane) First() Lane {
	l.Changes = l.allowed(ddl.First(l.Author, l.Follower))
	return l
}

// order puts those authors last that have to follow another: what they have may be outdated. Before them come those that have
// got a column's values from another, which knows more about them. Among equals the one comes first whose agreement is newest,
// because a node that was away knows least.
func (m *Memory) order(works []Work, q Question) {
	follows, copied, newest := map[string]int{}, map[string]int{}, map[string]int64{}
	for _, w := range works {
		if slices.ContainsFunc(q.Now[w.Author].Marks, func(s mark.Schema) bool { return s.Meaning.Evidence != "" }) {
			copied[w.Author] = 1
		}
		for _, l := range w.Lanes {
			follows[l.Node], newest[w.Author] = 1, max(newest[w.Author], m.bases[Pair{w.Author, l.Node}].turn)
		}
	}
	slices.SortStableFunc(works, func(a, b Work) int {
		return cmp.Or(
			cmp.Compare(follows[a.Author], follows[b.Author]), cmp.Compare(copied[a.Author], copied[b.Author]), cmp.Compare(newest[b.Author], newest[a.Author]),
		)
	})
}
