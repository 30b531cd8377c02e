package links

import (
	"slices"

	"healer/postgres/conninfo"
	"healer/topology"
)

// Node is a configured node. All but Name and Place was read from it, and is empty if it
// was not Read. Nodes are read twice; the second reading begins when the first has ended
// on all of them. Fields are of the first reading unless they say otherwise.
type Node struct {
	Name  string
	Place Place
	Read  bool
	// System is the server's system identifier.
	System uint64
	// ID is the node's id in an extension's catalogs, the same on all nodes; 0 where
	// there is none.
	ID uint32
	// Flushed is the end of its log at the second reading.
	Flushed       topology.LSN
	Slots         []Slot
	Subscriptions []Subscription
}

// Slot is a slot of the replicated database with the output plugin of the mesh's engine.
type Slot struct {
	Name   string `json:"name"`
	Active bool   `json:"active"`
	// Application is the application_name of the session that reads from it, empty if
	// there is none or Healer's role may not see it.
	Application string `json:"application"`
	// Written is the position that the subscriber had reported as received at the first
	// reading, Sent the position sent at the second.
	Written topology.LSN `json:"written"`
	Sent    topology.LSN `json:"sent"`
}

// Subscription is a subscription of a node.
type Subscription struct {
	ID         uint32
	Name, Slot string
	ConnInfo   string
	// Hidden is set if the connection string may not be read.
	Hidden bool
	// Peer is the provider's id in an extension's catalogs, as Node.ID; 0 where there is
	// none.
	Peer     uint32
	Progress topology.LSN
	// Received is the position of the provider's log that its worker has received, Later
	// the same at the second reading; 0 if no worker runs or it has received nothing yet.
	Received, Later topology.LSN
	// Before is the earlier answer for it.
	Before Memory
}

// Memory is an earlier answer.
type Memory struct {
	Provider string
	// System is the provider's system identifier. 0 means that the answer was not proved:
	// an earlier release had connected to the connection string from some agent's host.
	System uint64
}

// End identifies a subscription: a node, and the subscription's id there.
type End struct {
	Node string
	ID   uint32
}

// Answer is the node that a subscription reads from.
type Answer struct {
	Provider string
	// System is the provider's system identifier if the answer is proved, now or earlier.
	System uint64
}

// Match returns the provider of each subscription of the nodes that were read. Unknown
// ones are not in the result.
func Match(nodes []Node) map[End]Answer {
	m := mesh{nodes: nodes, answers: map[End]Answer{}, fed: map[feed]End{}}
	m.sessions()
	m.each(m.byProof)
	m.each(m.byAddress)
	m.each(m.byAddress) // now it is known which slots serve others
	m.each(m.byEarlierAddress)
	m.each(m.byName)
	m.each(m.byOwnSlot)
	m.each(m.byOnlySlot)
	return m.answers
}

// feed is a slot of a provider, which serves one subscription.
type feed struct{ provider, slot string }

type mesh struct {
	nodes   []Node
	answers map[End]Answer
	fed     map[feed]End
}

// each applies one kind of evidence to the subscriptions without an answer. The result
// does not depend on their order.
func (m *mesh) each(by func(Node, Subscription) (Answer, bool)) {
	found := map[End]Answer{}
	for _, n := range m.nodes {
		for _, s := range n.Subscriptions {
			end := End{n.Name, s.ID}
			if _, ok := m.answers[end]; ok {
				continue
			}
			if a, ok := by(n, s); ok {
				found[end] = a
			}
		}
	}
	for _, n := range m.nodes {
		for _, s := range n.Subscriptions {
			if a, ok := found[End{n.Name, s.ID}]; ok {
				m.answer(n, s, a)
			}
		}
	}
}

func (m *mesh) answer(n Node, s Subscription, a Answer) {
	end := End{n.Name, s.ID}
	m.answers[end] = a
	if f := (feed{a.Provider, s.Slot}); s.Slot != "" {
		if _, taken := m.fed[f]; !taken {
			m.fed[f] = end
		}
	}
}

// sessions proves links by the sessions. A walsender serves one worker at a time and a
// worker reads from one walsender, so a pair counts only if neither matches any other.
func (m *mesh) sessions() {
	type pair struct {
		reader   Node
		sub      Subscription
		provider Node
	}
	var pairs []pair
	readers, providers := map[feed]int{}, map[End]int{}
	for _, n := range m.nodes {
		for _, s := range n.Subscriptions {
			for _, p := range m.nodes {
				if slot, ok := p.slot(s.Slot); ok && p.Name != n.Name && s.readsFrom(p, slot) {
					pairs = append(pairs, pair{n, s, p})
					readers[feed{p.Name, s.Slot}]++
					providers[End{n.Name, s.ID}]++
				}
			}
		}
	}
	for _, x := range pairs {
		if readers[feed{x.provider.Name, x.sub.Slot}] == 1 && providers[End{x.reader.Name, x.sub.ID}] == 1 {
			m.answer(x.reader, x.sub, Answer{x.provider.Name, x.provider.System})
		}
	}
}

// readsFrom reports whether, according to both ends, the subscription reads from the slot
// of p.
//
// In an extension the subscriber's catalogs have the provider's id: it was read over this
// connection when the subscription was created.
//
// PostgreSQL's own worker gives the session the subscription's name, and both ends report
// positions of one log. A worker of another cluster with the same names is at another
// position.
func (s Subscription) readsFrom(p Node, slot Slot) bool {
	if s.Peer != 0 {
		return s.Peer == p.ID && s.Progress <= p.Flushed
	}
	return s.isReceiving() && s.matchesName(slot) && s.matchesPosition(slot)
}

// isReceiving reports whether a worker runs and receives.
func (s Subscription) isReceiving() bool { return s.Received != 0 && s.Later != 0 }

// matchesName reports whether the session that reads from the slot has the worker's name. A hidden
// connection string may give it any.
func (s Subscription) matchesName(slot Slot) bool {
	return slot.Active && (s.Hidden || slot.Application == s.application())
}

// matchesPosition reports whether a running worker has received what the slot's session
// sends: at least what it had confirmed before, and at most what was sent since.
func (s Subscription) matchesPosition(slot Slot) bool {
	return slot.Written <= s.Later && s.Received <= slot.Sent
}

// mayUse reports whether nothing contradicts that the subscription reads from the slot.
func (s Subscription) mayUse(p Node, slot Slot) bool {
	switch {
	case s.Progress > p.Flushed, s.Peer != 0 && p.ID != 0 && s.Peer != p.ID:
		return false
	case s.isReceiving():
		return s.matchesName(slot) && s.matchesPosition(slot)
	}
	return !slot.Active || s.matchesName(slot)
}

// application is the worker's application_name at the provider: libpq uses the
// subscription's name if the connection string has none.
func (s Subscription) application() string {
	info, _ := conninfo.ParseStored(s.ConnInfo) // an invalid one has no name
	if name := info.Get("application_name"); name != "" {
		return reportedName(name)
	}
	return reportedName(s.Name)
}

// byProof uses an earlier proof. It remains valid if the node cannot be read or is still
// the same server.
func (m *mesh) byProof(n Node, s Subscription) (Answer, bool) {
	was := s.Before
	p, ok := m.node(was.Provider)
	ok = ok && p.Name != n.Name && was.System != 0 && (!p.Read || p.System == was.System)
	return Answer(was), ok
}

// byAddress uses the connection string. An address or a name that is also in the
// cluster's file leads to the same server from every host, because the file is the same
// on all. A local address leads to another server on the subscriber's host, unless a
// tunnel begins at that port: then another node has the slot, so all nodes must have been
// read.
func (m *mesh) byAddress(n Node, s Subscription) (Answer, bool) {
	name, sure := leads(s.ConnInfo, n, m.nodes)
	p, ok := m.node(name)
	if !ok || m.isTaken(n, s, p) {
		return Answer{}, false
	}
	slot, there := p.slot(s.Slot)
	switch {
	case p.ID != 0 && s.Peer != 0:
		ok = s.Peer == p.ID
	case there && (sure || s.isReceiving()) && s.matchesName(slot):
		ok = sure || s.matchesPosition(slot)
	case sure: // it may have lost the slot, or what the subscription has read of it
		ok = !(p.Read && s.isReceiving()) && !m.isElsewhere(n, s, p)
	default:
		ok = (!p.Read || (there && s.mayUse(p, slot))) && m.allRead(p) && !m.isElsewhere(n, s, p)
	}
	return Answer{Provider: name}, ok
}

// byOwnSlot uses the name of a slot that Healer has made, which has both nodes in it. An agent may learn of a new
// node only when one of its providers is lost already.
func (m *mesh) byOwnSlot(n Node, s Subscription) (Answer, bool) {
	for _, p := range m.nodes {
		if !p.Read && s.Slot == topology.MeshSlotName(p.Place.Database, p.Name, n.Name) {
			return Answer{Provider: p.Name}, !m.isElsewhere(n, s, p)
		}
	}
	return Answer{}, false
}

// byOnlySlot is for a subscription with a hidden connection string and no session. Its provider is the one node that has its slot, if
// nobody reads from that or could mean it, and the subscriber does not read from that node already.
func (m *mesh) byOnlySlot(n Node, s Subscription) (Answer, bool) {
	if !s.Hidden || s.isReceiving() || !m.allRead(n) {
		return Answer{}, false
	}
	var found []Node
	for _, p := range m.nodes {
		if slot, there := p.slot(s.Slot); there && p.Name != n.Name && !m.isTaken(n, s, p) {
			if slot.Active || !s.mayUse(p, slot) {
				return Answer{}, false
			}
			found = append(found, p)
		}
	}
	if len(found) != 1 {
		return Answer{}, false
	}
	for _, o := range m.nodes {
		for _, other := range o.Subscriptions {
			a, answered := m.answers[End{o.Name, other.ID}]
			rival := !answered && other.Slot == s.Slot && o.Name != found[0].Name && End{o.Name, other.ID} != End{n.Name, s.ID}
			if rival || o.Name == n.Name && a.Provider == found[0].Name {
				return Answer{}, false
			}
		}
	}
	return Answer{Provider: found[0].Name}, true
}

// byEarlierAddress accepts the answer of an earlier release, which had connected to the
// connection string, only if that leads to the same server from every host.
func (m *mesh) byEarlierAddress(n Node, s Subscription) (Answer, bool) {
	p, ok := m.node(s.Before.Provider)
	if !ok || s.Before.System != 0 || p.Name == n.Name || m.isTaken(n, s, p) || !everywhere(s.ConnInfo, n.Place) {
		return Answer{}, false
	}
	slot, there := p.slot(s.Slot)
	return Answer{Provider: p.Name}, (!p.Read || (there && s.mayUse(p, slot))) && !m.isElsewhere(n, s, p)
}

// byName keeps the name of a node that is another server now: nothing else is left of the
// server that the subscription was reading from. Whether it may read from the new one is
// decided elsewhere. If the former server has another node's name now, the provider is
// unknown.
func (m *mesh) byName(n Node, s Subscription) (Answer, bool) {
	was := s.Before
	p, ok := m.node(was.Provider)
	if !ok || was.System == 0 || p.Name == n.Name || m.isTaken(n, s, p) {
		return Answer{}, false
	}
	moved := slices.ContainsFunc(m.nodes, func(o Node) bool {
		_, there := o.slot(s.Slot)
		return there && o.System == was.System && o.Name != n.Name
	})
	return Answer(was), !moved
}

// isTaken reports whether p's slot of that name is known to serve another subscription.
func (m *mesh) isTaken(n Node, s Subscription, p Node) bool {
	other, ok := m.fed[feed{p.Name, s.Slot}]
	return ok && other != End{n.Name, s.ID}
}

// isElsewhere reports whether, according to the readings, a node other than p may be the
// provider.
func (m *mesh) isElsewhere(n Node, s Subscription, p Node) bool {
	return slices.ContainsFunc(m.nodes, func(o Node) bool {
		slot, there := o.slot(s.Slot)
		return there && o.Name != p.Name && o.Name != n.Name && !m.isTaken(n, s, o) && s.mayUse(o, slot)
	})
}

// allRead reports whether all nodes but p were read.
func (m *mesh) allRead(p Node) bool {
	return !slices.ContainsFunc(m.nodes, func(o Node) bool { return !o.Read && o.Name != p.Name })
}

func (m *mesh) node(name string) (Node, bool) {
	i := slices.IndexFunc(m.nodes, func(n Node) bool { return n.Name == name })
	if i < 0 {
		return Node{}, false
	}
	return m.nodes[i], true
}

func (n Node) slot(name string) (Slot, bool) {
	i := slices.IndexFunc(n.Slots, func(s Slot) bool { return s.Name == name && name != "" })
	if i < 0 {
		return Slot{}, false
	}
	return n.Slots[i], true
}
