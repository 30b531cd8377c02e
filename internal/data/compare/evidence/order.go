package evidence

import (
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
)

// mostOrders limits the rows whose order of writes a History remembers, at some 150 bytes each. As many again are
// admitted whose commit timestamps run backwards.
const mostOrders = 1 << 17

// rowOrder is what a log proves of the order in which one row was written. A row that only one node has written, with a
// clock that went forward, has none.
type rowOrder struct {
	// seen has each author's write with the greatest commit timestamp.
	seen []write
	// proofs has one entry for each two authors: the last write of one that the other has followed, and the first
	// write that did.
	proofs []proof
}

// write is a change of a row; unsent is set if it did not come by a subscription or from a client of the node.
type write struct {
	at     int64
	author int16
	unsent bool
}

// proof is a conflict.Precedence.
type proof struct {
	earlier, later write
	byInsert       bool
}

func (c change) write() write { return write{c.at, c.author, c.unsent} }

// record notes a change of a row, and what its place in the log proves.
func (r *reader) record(t *tableHistory, row uint64, c change) {
	before, known := t.last[row]
	if c.unsent = r.unsent; c.inserted {
		c.original = !c.unsent && !c.reborn && !t.gaps
	} else {
		c.original = before.original && c.born == before.born
	}
	if known {
		if o := r.orderOf(t, row, before, c); o != nil {
			o.add(c, r.authors[c.author] == r.node.Name)
		}
	}
	r.note(t, row, c)
}

// orderOf returns the order of a row that gets the change c; nil if it needs none, or there is no room.
func (h *History) orderOf(t *tableHistory, row uint64, before, c change) *rowOrder {
	backwards := c.at < before.at
	needed := backwards && h.orders < 2*mostOrders || c.author != before.author && h.orders < mostOrders
	if t.orders[row] == nil && needed {
		if t.orders == nil {
			t.orders = map[uint64]*rowOrder{}
		}
		t.orders[row] = &rowOrder{seen: []write{before.write()}}
		h.orders++
	}
	return t.orders[row]
}

// add takes the next change in the log; local is set if its author is the log's node.
//
// A client of the node has written over all that came before. Of another node's change, the place proves little,
// because concurrent writes arrive in any order: only that it follows that node's earlier ones, which came over the same
// link, and the INSERT of the row that it changes. A repair bears the stamp of another write, and proves nothing.
func (o *rowOrder) add(c change, local bool) {
	w := c.write()
	if !c.unsent && c.at != 0 {
		for _, s := range o.seen {
			if same := s.author == w.author; local && !same || same && s.at > w.at && (local || !s.unsent) {
				o.prove(proof{earlier: s, later: w})
			}
		}
		if !local && c.original && c.bornBy != c.author && c.born > c.at {
			o.prove(proof{earlier: write{at: c.born, author: c.bornBy}, later: w, byInsert: true})
		}
	}
	switch i := slices.IndexFunc(o.seen, func(s write) bool { return s.author == w.author }); {
	case i < 0:
		o.seen = append(o.seen, w)
	case w.at > o.seen[i].at:
		o.seen[i] = w
	}
}

func (o *rowOrder) prove(p proof) {
	switch i := slices.IndexFunc(o.proofs, func(q proof) bool {
		return q.earlier.author == p.earlier.author && q.later.author == p.later.author
	}); {
	case i < 0:
		o.proofs = append(o.proofs, p)
	case o.proofs[i].earlier.at != p.earlier.at:
		o.proofs[i] = p
	}
}

// log names the authors; it is nil for a row without an order.
func (o *rowOrder) log(authors []string) *conflict.RowLog {
	if o == nil {
		return nil
	}
	stamp := func(w write) keyset.Stamp { return keyset.Stamp{At: w.at, Author: authors[w.author]} }
	out := &conflict.RowLog{}
	for _, s := range o.seen {
		out.Writers = append(out.Writers, authors[s.author])
	}
	for _, p := range o.proofs {
		out.Order = append(out.Order, conflict.Precedence{Earlier: stamp(p.earlier), Later: stamp(p.later), ByInsert: p.byInsert})
	}
	return out
}
