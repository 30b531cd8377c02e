package agreed

import (
	"cmp"
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
)

// Memory holds, for each pair of nodes, the schema that each of the two had when they last agreed: its base. Because this is kept
// by pair, an absent node or a conflict between two nodes does not block the others. It is not safe for concurrent use.
type Memory struct {
	bookmarks map[string]Bookmark
	bases     map[Pair]base
	// turn counts the agreements. unsaved is set if there is anything that has not been written to the file.
	turn    int64
	unsaved bool
	// fullSnapshots has, for each database, the schema that the file stores in full.
	fullSnapshots map[string]*fullSnapshot
}

// Pair is an ordered pair of nodes. As a key of bases, it stands for Node's side of its agreement with Peer.
type Pair struct{ Node, Peer string }

// base is a node's schema at its last agreement with a peer.
type base struct {
	schema *catalog.Snapshot
	turn   int64
	// seen is the node's schema when the base was last advanced; nil if that is not known.
	seen *catalog.Snapshot
	// whole is the hash (Sign) of the node's schema when the two last agreed completely; empty if that is not known.
	whole string
}

// New returns an empty Memory.
func New() *Memory { return &Memory{bookmarks: map[string]Bookmark{}, bases: map[Pair]base{}} }

// Empty reports whether no agreement is remembered.
func (m *Memory) Empty() bool { return len(m.bases) == 0 }

// Forget discards everything about a node, so that the next schema read from it is treated as its first.
func (m *Memory) Forget(node string) {
	before := len(m.bases)
	delete(m.bookmarks, node)
	maps.DeleteFunc(m.bases, func(p Pair, _ base) bool { return p.Node == node || p.Peer == node })
	m.unsaved = m.unsaved || len(m.bases) != before
}

// Learn updates the Memory from new readings. Differences that exist when two nodes are first seen together are attributed to
// neither node, and are never applied to the other.
func (m *Memory) Learn(now map[string]Reading) {
	nodes := slices.Sorted(maps.Keys(now))
	for _, node := range nodes {
		m.checkContinuity(node, now[node])
	}
	for i, a := range nodes {
		for _, b := range nodes[i+1:] {
			m.updateBases(a, b, now[a].Schema, now[b].Schema)
		}
	}
}

// updateBases advances the bases of two nodes. If one node caught up while the other made further changes, the two agreed at some
// moment that was not observed, and that agreement is recorded first. Otherwise, if the origin has rolled a change back, the node
// that had copied it would be mistaken for its origin.
func (m *Memory) updateBases(a, b string, nowA, nowB *catalog.Snapshot) {
	switch ofA, ofB := m.bases[Pair{a, b}], m.bases[Pair{b, a}]; {
	case ofA.seen == nil || ofB.seen == nil:
	case ofA.seen.Sign == nowA.Sign && ofB.seen.Sign == nowB.Sign:
		return
	case ofA.seen.Sign == nowA.Sign || ofB.seen.Sign == nowB.Sign:
	case ofB.followed(ofA, nowB):
		m.advance(a, b, ofA.seen, nowB)
	case ofA.followed(ofB, nowA):
		m.advance(a, b, nowA, ofB.seen)
	}
	m.advance(a, b, nowA, nowB)
}

// open reports whether one of the two nodes lacked a change of the other when they were last read.
func (b base) open() bool { return b.seen != nil && b.seen != b.schema }

// followed reports whether the node has now applied changes that it lacked when it and their origin were last read.
func (b base) followed(origin base, now *catalog.Snapshot) bool {
	lacks := func(s *catalog.Snapshot) int {
		return len(ddl.Plan(ddl.Side{Was: origin.schema, Now: origin.seen}, ddl.Side{Was: b.schema, Now: s}))
	}
	return b.open() && lacks(now) < lacks(b.seen)
}

func (m *Memory) advance(a, b string, nowA, nowB *catalog.Snapshot) {
	ofA, ofB := m.bases[Pair{a, b}], m.bases[Pair{b, a}]
	wasA, wasB := ddl.NewBases(ddl.Side{Was: cmp.Or(ofA.schema, nowA), Now: nowA}, ddl.Side{Was: cmp.Or(ofB.schema, nowB), Now: nowB})
	if ofA.changedSinceAgreement(nowA) && ofB.changedSinceAgreement(nowB) {
		wasA, wasB = paired(ddl.Side{Was: wasA, Now: nowA}, ddl.Side{Was: wasB, Now: nowB})
	}
	turn := ofA.turn
	if wasA == nowA && wasB == nowB {
		m.turn++
		turn, ofA.whole, ofB.whole = m.turn, nowA.Sign, nowB.Sign
	}
	m.bases[Pair{a, b}], m.bases[Pair{b, a}] = base{wasA, turn, nowA, ofA.whole}, base{wasB, turn, nowB, ofB.whole}
	m.unsaved = true
}

// changedSinceAgreement reports whether the node's schema has changed since the two last agreed completely.
func (b base) changedSinceAgreement(now *catalog.Snapshot) bool {
	return b.whole != "" && b.whole != now.Sign
}

// paired corrects the bases of two nodes that have equal tables although, according to these, one has dropped a table that the other
// has. That happens if they were read at different points of the same migrations, so that a table was mistaken for the one that
// later replaced it. If other objects differ, such a table counts as new on both.
func paired(a, b ddl.Side) (wasA, wasB *catalog.Snapshot) {
	if a.Was == a.Now {
		return a.Was, b.Was
	}
	conflict, doubted := false, map[string]bool{}
	for _, c := range append(ddl.Plan(a, b), ddl.Plan(b, a)...) {
		conflict = conflict || c.Conflict
		if c.Object().Kind == catalog.Table && (c.Conflict || c.Destructive) {
			doubted[subject(c)] = true
		}
	}
	if !conflict && len(doubted) == 0 {
		return a.Was, b.Was
	}
	differences := ddl.Differences(map[string]*catalog.Snapshot{"a": a.Now, "b": b.Now})
	switch {
	case len(differences) == 0:
		return a.Now, b.Now
	case len(doubted) == 0, slices.ContainsFunc(differences, func(d ddl.Difference) bool { return d.Object.Kind == catalog.Table || d.Object.Kind == catalog.Column }):
		return a.Was, b.Was
	}
	for _, o := range slices.Concat(a.Was.Objects, b.Was.Objects) {
		doubted[o.Key()] = doubted[cmp.Or(o.Within(catalog.Table), o).Key()]
	}
	leave := func(key string) bool { return doubted[key] }
	return without(a.Was, leave), without(b.Was, leave)
}

// checkContinuity makes sure that the node's bases are earlier states of its current database, and resets them if they are not.
func (m *Memory) checkContinuity(node string, r Reading) {
	for p, was := range m.bases {
		switch {
		case p.Node != node:
		case was.schema.Database != r.Schema.Database:
			m.Forget(node)
		case !r.Continues:
			m.rewind(p, r.Schema)
		}
	}
	m.bookmarks[node], m.unsaved = r.Bookmark, true
}

// rewind resets the base of a node that was restored or promoted, so that the regression does not count as its own change. If the
// node only lacks objects, these are treated as new on the peer, and so are created again. That is not done if it also has
// unknown objects, because one of them may be a missing object under its old name.
func (m *Memory) rewind(p Pair, now *catalog.Snapshot) {
	own, other := m.bases[p], Pair{p.Peer, p.Node}
	had, has := keys(own.schema), keys(now)
	m.bases[p] = base{schema: now, turn: own.turn}
	if slices.ContainsFunc(now.Objects, func(o *catalog.Object) bool { return !had[o.Key()] }) {
		return
	}
	peer := m.bases[other]
	peer.schema = without(peer.schema, func(key string) bool { return had[key] && !has[key] })
	m.bases[other] = peer
}

// Assume replaces the Memory on an operator's instruction: everything that the origin has and another node lacks counts as new on
// the origin.
func (m *Memory) Assume(origin string, now map[string]Reading) {
	m.bases = map[Pair]base{}
	for node, r := range now {
		if node != origin {
			has := keys(r.Schema)
			m.bases[Pair{node, origin}] = base{schema: r.Schema}
			m.bases[Pair{origin, node}] = base{schema: without(now[origin].Schema, func(key string) bool { return !has[key] })}
		}
	}
}

func keys(s *catalog.Snapshot) map[string]bool {
	out := make(map[string]bool, len(s.Objects))
	for _, o := range s.Objects {
		out[o.Key()] = true
	}
	return out
}

func without(s *catalog.Snapshot, leave func(key string) bool) *catalog.Snapshot {
	less := s.With(slices.DeleteFunc(slices.Clone(s.Objects), func(o *catalog.Object) bool { return leave(o.Key()) }))
	if len(less.Objects) != len(s.Objects) {
		less.Sign = ""
	}
	return less
}
