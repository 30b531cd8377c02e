package evidence

import (
	"slices"

	"healer/internal/data/compare/conflict"
	"healer/internal/sql/keyset"
)

// mostOrders limits the number of rows for which a History remembers the order of writes, at about 150 bytes each. Up to twice
// as many are kept if their commit timestamps run backwards.
const mostOrders = 1 << 17

// rowOrder is what the WAL proves about the order of the writes to one row. It is not needed for a row that only one node has
// written, with a clock that never went back.
type rowOrder struct {
	// seen holds, for each origin, the write with the greatest commit timestamp.
	seen []write
	// proofs has one entry for each pair of origins: the last write from one that the other has followed, and the first write
	// that followed it.
	proofs []proof
}

// write is a change to a row. unsent is set if it came neither from a subscription nor from a client of the node, as with a
// repair.
type write struct {
	at     int64
	author int16
	unsent bool
}

// proof is the compact form of a conflict.Precedence.
type proof struct {
	earlier, later write
	byInsert       bool
}

func (c change) write() write { return write{c.at, c.author, c.unsent} }

// record records a change to a row, and what its position in the WAL proves about the order of writes.
func (r *reader) record(t *tableHistory, row uint64, c change) {
	before, known := t.last[row]
	c.unsent = r.unsent
	c.repaired = r.repair || before.repaired && !c.inserted
	if c.inserted {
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

// orderOf returns the rowOrder of a row that receives the change c; nil if the row needs none, or the limit is reached.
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

// add records the row's next change in the WAL. local is set if the change originated on this node.
//
// A local write follows everything before it in the WAL. The position of a replicated change proves little, because concurrent
// writes arrive in any order. It only follows the earlier changes from the same origin, which came over the same link, and the
// INSERT of the row that it changes. A repair carries the stamp of another write, and proves nothing.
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

// log converts o to a conflict.RowLog, with node names in place of indexes. It returns nil if o is nil.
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
