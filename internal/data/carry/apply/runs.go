package apply

import (
	"hash/maphash"

	"healer/internal/data/server/wal"
)

// run is a series of similar changes of one transaction that become one statement.
type run struct {
	shape  *shape
	count  int
	values []byte
	// ends has the end of each value of the first change.
	ends []int
}

// runs holds a transaction, or part of one, as runs: groups of similar changes that each become one statement. Changes to
// different rows can be applied in any order, so a change joins an earlier run of the same shape (kind of change and written
// columns) unless its row was changed after that run. The order is preserved in tables that have unique constraints besides the
// key.
type runs struct {
	runs []run
	// bytes is the size of their values.
	bytes int
	// rows maps the hash of a row to the number of runs up to the last that changed it.
	rows map[uint64]int
	seed maphash.Seed
	// closed is the number of leading runs that accept no more changes.
	closed int
}

// keptRows is the number of rows in a run of INSERTs whose hashes are stored. That is enough to handle later changes to
// them in a short transaction.
const (
	keptRows = 64
	// lookBack is how many runs back a change searches for one of its shape.
	lookBack = 16
)

func (t *runs) reset() {
	t.runs, t.bytes, t.closed = t.runs[:0], 0, 0
	if len(t.rows) > keptRows { // a large map is slow to clear, also for the small transactions that follow
		t.rows = nil
	}
	clear(t.rows)
}

func (t *runs) add(c *Change, s *shape) {
	r := &t.runs[t.find(c, s)]
	before := len(r.values)
	for _, p := range s.params {
		row := c.New
		if p.Old {
			row = c.Old
		}
		if len(r.values) > 0 {
			r.values = append(r.values, ',')
		}
		r.values = AppendElement(r.values, row[p.At])
		if r.count == 0 {
			r.ends = append(r.ends, len(r.values))
		}
	}
	r.count++
	t.bytes += len(r.values) - before
}

// find returns the index of the run (a group of similar changes that becomes one statement) to which the change is to be added.
func (t *runs) find(c *Change, s *shape) int {
	last := len(t.runs) - 1
	if last == 0 && s.kind == wal.MsgInsert && t.runs[0].shape == s && t.runs[0].count >= keptRows {
		t.closed = 1
		return 0
	}
	row := c.rowHash(t.seed)
	first := max(t.rows[row], t.closed, last-lookBack)
	if !s.b.anyOrder {
		first = max(first, last)
	}
	at := last
	for at >= first && t.runs[at].shape != s {
		at--
	}
	if at < first {
		at = t.begin(s)
	}
	if t.rows == nil {
		t.rows = map[uint64]int{}
	}
	t.rows[row] = at + 1
	return at
}

// begin starts a new, empty group (run) for changes of the shape s, and returns its index.
func (t *runs) begin(s *shape) int {
	n := len(t.runs)
	if n < cap(t.runs) {
		t.runs = t.runs[:n+1] // reuse the buffers of an earlier run
		t.runs[n] = run{shape: s, values: t.runs[n].values[:0], ends: t.runs[n].ends[:0]}
	} else {
		t.runs = append(t.runs, run{shape: s})
	}
	return n
}

// rowHash returns a hash of the row's key. Two rows with the same hash are treated as
// one.
func (c *Change) rowHash(seed maphash.Seed) uint64 {
	row := c.New
	if c.Kind == wal.MsgDelete {
		row = c.Old
	}
	h := uint64(c.Table.Rel.ID)
	for _, at := range c.Table.KeyAt {
		h = bits64(h) ^ maphash.Bytes(seed, row[at].Text)
	}
	return h
}

// bits64 mixes the bits, so that the order of a key's columns matters.
func bits64(h uint64) uint64 {
	h = (h ^ h>>31) * 0x9e3779b97f4a7c15
	return h ^ h>>29
}
