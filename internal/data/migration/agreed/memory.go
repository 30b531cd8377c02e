package agreed

import (
	"cmp"
	"maps"
	"slices"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
)

// Memory has, for each two nodes, their schemas when they last agreed. So a node that is away, or a conflict between two,
// holds up no others. It is for one goroutine.
type Memory struct {
	witnesses map[string]Witness
	bases     map[Pair]base
	// turn counts the agreements. unsaved is set if the file lacks one, or a witness.
	turn    int64
	unsaved bool
	// grounds has, by database, the schemas that the file has in full.
	grounds map[string]*ground
}

// Pair is a node, as seen from a peer.
type Pair struct{ Node, Peer string }

// base is the node's schema at an agreement.
type base struct {
	schema *catalog.Snapshot
	turn   int64
	// seen is the node's schema when the base was last advanced; nil if that is not known.
	seen *catalog.Snapshot
	// whole is the sign of the node's schema when the two last agreed in everything; empty if that is not known.
	whole string
}

// New returns a memory of nothing.
func New() *Memory { return &Memory{witnesses: map[string]Witness{}, bases: map[Pair]base{}} }

// Empty reports whether no agreement is remembered.
func (m *Memory) Empty() bool { return len(m.bases) == 0 }

// Forget makes the next reading of a node its first.
func (m *Memory) Forget(node string) {
	before := len(m.bases)
	delete(m.witnesses, node)
	maps.DeleteFunc(m.bases, func(p Pair, _ base) bool { return p.Node == node || p.Peer == node })
	m.unsaved = m.unsaved || len(m.bases) != before
}

// Learn takes in readings. What differs between two nodes at first sight is nobody's change, and is never carried.
func (m *Memory) Learn(now map[string]Reading) {
	nodes := slices.Sorted(maps.Keys(now))
	for _, node := range nodes {
		m.follow(node, now[node])
	}
	for i, a := range nodes {
		for _, b := range nodes[i+1:] {
			m.settle(a, b, now[a].Schema, now[b].Schema)
		}
	}
}

// settle advances the bases of two nodes. If one has followed while the other went on, they have agreed in between, although
// nobody saw it. Without that the follower would be taken for the author of what the other has rolled back.
func (m *Memory) settle(a, b string, nowA, nowB *catalog.Snapshot) {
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

// open reports whether one of the two nodes lacked a change of the other when they were last seen.
func (b base) open() bool { return b.seen != nil && b.seen != b.schema }

// followed reports whether a node has by now got changes that it lacked when it and their author were last seen.
func (b base) followed(author base, now *catalog.Snapshot) bool {
	lacks := func(s *catalog.Snapshot) int {
		return len(ddl.Plan(ddl.Side{Was: author.schema, Now: author.seen}, ddl.Side{Was: b.schema, Now: s}))
	}
	return b.open() && lacks(now) < lacks(b.seen)
}

func (m *Memory) advance(a, b string, nowA, nowB *catalog.Snapshot) {
	ofA, ofB := m.bases[Pair{a, b}], m.bases[Pair{b, a}]
	wasA, wasB := ddl.Settle(ddl.Side{Was: cmp.Or(ofA.schema, nowA), Now: nowA}, ddl.Side{Was: cmp.Or(ofB.schema, nowB), Now: nowB})
	if ofA.left(nowA) && ofB.left(nowB) && mispaired(ddl.Side{Was: wasA, Now: nowA}, ddl.Side{Was: wasB, Now: nowB}) {
		wasA, wasB = nowA, nowB
	}
	turn := ofA.turn
	if wasA == nowA && wasB == nowB {
		m.turn++
		turn, ofA.whole, ofB.whole = m.turn, nowA.Sign, nowB.Sign
	}
	m.bases[Pair{a, b}], m.bases[Pair{b, a}] = base{wasA, turn, nowA, ofA.whole}, base{wasB, turn, nowB, ofB.whole}
	m.unsaved = true
}

// left reports whether the node's schema has changed since the two agreed in everything.
func (b base) left(now *catalog.Snapshot) bool { return b.whole != "" && b.whole != now.Sign }

// mispaired reports whether two nodes have one schema, although by their bases one has dropped a table of the other. They were then
// read at different points of the same migrations, and a table was taken for the one that later replaced it.
func mispaired(a, b ddl.Side) bool {
	loses := func(c ddl.Change) bool { return c.Conflict || c.Destructive && c.Object().Kind == catalog.Table }
	return a.Was != a.Now && slices.ContainsFunc(append(ddl.Plan(a, b), ddl.Plan(b, a)...), loses) &&
		len(ddl.Differences(map[string]*catalog.Snapshot{"a": a.Now, "b": b.Now})) == 0
}

// follow makes sure that the node's bases are earlier states of the database that it is now.
func (m *Memory) follow(node string, r Reading) {
	for p, was := range m.bases {
		switch {
		case p.Node != node:
		case was.schema.Database != r.Schema.Database:
			m.Forget(node)
		case !r.Continues:
			m.rewind(p, r.Schema)
		}
	}
	m.witnesses[node], m.unsaved = r.Witness, true
}

// rewind starts anew from the schema of a node that has gone back, so that nothing of it counts as its own change. If it
// only lacks objects, these count as new on the peer. If it has others, one may be an old name of what it lacks.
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

// Assume has whatever a node lacks count as new on the author. It is an operator's word in place of a memory.
func (m *Memory) Assume(author string, now map[string]Reading) {
	m.bases = map[Pair]base{}
	for node, r := range now {
		if node != author {
			has := keys(r.Schema)
			m.bases[Pair{node, author}] = base{schema: r.Schema}
			m.bases[Pair{author, node}] = base{schema: without(now[author].Schema, func(key string) bool { return !has[key] })}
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
