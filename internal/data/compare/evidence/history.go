package evidence

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// Node is a server that is asked for evidence.
type Node struct {
	Name string
	// Conn is a session with db.TextSettings, which is only read from; Authors maps the names of origins to nodes.
	Conn    *pgconn.PgConn
	Authors map[string]string
	// History is nil if the node's log is not to be read.
	History *History
	// Seen is since when the versions in question are known to be there; zero means only now. A log that
	// was read later is not opened again.
	Seen time.Time
}

// mostRows limits the rows that a History remembers, at some 50 bytes each.
const mostRows = 4 << 20

// History has the last change of each row in a node's log. The log is read when the first question is
// asked, and after that only what was added to it. It holds no connection in between, and is safe for
// concurrent use.
type History struct {
	open    OpenLog
	connect func(context.Context) (*pgconn.PgConn, error)
	seed    maphash.Seed
	limit   int
	// byColumn lists the tables of which the changes of single columns are kept, up to mostBytes.
	byColumn  []topology.TableName
	mostBytes int

	mu sync.Mutex
	// until is the position up to which the log was read, 0 if it was not. problem is why it was not read
	// to its end when it was last opened.
	opened  time.Time
	until   topology.LSN
	problem error
	since   func(topology.TableName) time.Time
	tables  map[uint32]*tableHistory
	rows    int
	orders  int
	authors []string
	// bytes is the size of the tables' columns, latest the greatest commit timestamp that was read.
	bytes  int
	latest int64
}

// tableHistory has the changes of one table, by the hash of the key.
type tableHistory struct {
	// logged is how the log has last described the table. Once that is identified, binding has its key, or
	// is nil if it has none that the table still has.
	logged     *wal.Relation
	identified bool
	binding    *keyed
	name       topology.TableName
	// key names the key's columns, sorted.
	key  []string
	last map[uint64]change
	// orders has an entry for those of the rows in last that need one.
	orders map[uint64]*rowOrder
	// columns is nil unless the table is merged by column.
	columns *columnHistory
	// truncated is the last TRUNCATE, which is older than everything in last.
	truncated *change
	// gaps is set if changes were not recorded: then it means nothing that a row has none.
	gaps bool
	// removed is the latest time of a change that is no INSERT.
	removed int64
}

// change is a write or a deletion, and born the time at which the row got its key, if that is in the log. Authors are
// indexes into History.authors.
type change struct {
	at, born                          int64
	author, bornBy                    int16
	deleted, inserted, partial, moved bool
	// reborn is set if another row had the key before.
	reborn bool
	// unsent is as in a write. original is set if a client has inserted the row, and the log knows of no other with its key.
	unsent, original bool
}

// NewHistory returns the history of the log that open reads; connect opens a session on the same node. byColumn lists the
// tables whose conflicts are settled by column.
func NewHistory(open OpenLog, connect func(context.Context) (*pgconn.PgConn, error), byColumn ...topology.TableName) *History {
	return &History{open: open, connect: connect, seed: maphash.MakeSeed(), limit: mostRows, byColumn: byColumn, mostBytes: mostColumnBytes}
}

// Problem is why the log could not be read the last time; nil if it could.
func (h *History) Problem() error {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.problem
}

// Consult adds what the node's log shows to versions that were vouched for; keys are those of their rows.
// Without columns, it only says how far the log of the table reaches.
// A log that cannot be read adds nothing, and is no error: see Problem.
func (n Node) Consult(ctx context.Context, tab *schema.Table, columns []schema.KeyColumn, keys []keyset.Key, versions []*conflict.Version) error {
	return n.consult(ctx, tab, columns, keys, versions, false)
}

// consult is Consult. If only the times are wanted, a log that already has these versions is not opened again: that takes
// two new sessions and a slot, and the server decodes anew all that the slot keeps.
func (n Node) consult(ctx context.Context, tab *schema.Table, columns []schema.KeyColumn, keys []keyset.Key, versions []*conflict.Version, timesOnly bool) error {
	h := n.History
	if h == nil || len(keys) == 0 {
		return nil
	}
	var id int64
	got, err := db.Query(ctx, n.Conn, `SELECT $1::regclass::oid`, []byte(tab.SQL()))
	if err == nil {
		err = db.Numbers(got[0], &id)
	}
	if err != nil {
		return fmt.Errorf("look for table %s in the log of %s: %w", tab.Name, n.Name, err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	relation, hash := uint32(id), newKeyHash(h.seed, columns) //nolint:gosec // an oid
	current := !n.Seen.IsZero() && h.opened.After(n.Seen) || timesOnly && h.endsWith(relation, hash, keys, versions)
	if !current || h.problem != nil {
		h.opened = time.Now()
		h.problem = h.readOn(ctx, n, nil)
	}
	if h.problem != nil {
		return ctx.Err()
	}
	t, since := h.table(relation), int64(0)
	if at := h.since(tab.Name); !at.IsZero() {
		since = keyset.Micros(at)
	}
	legible := t.key == nil || slices.Equal(t.key, hash.names)
	for i, v := range versions {
		row := hash.of(keys[i])
		c, found := t.last[row]
		if columns != nil && legible {
			v.Log = t.orders[row].log(h.authors)
			t.columns.tell(row, v)
		}
		switch {
		case columns == nil:
			if v.LogSince = since; since != 0 {
				v.InsertsSince = max(since, t.removed+1)
			}
		case !legible:
		case found && t.gaps && c.born == 0 && v.Present: // its INSERT may be among what was forgotten
			h.changed(v, c, 0)
		case found:
			h.changed(v, c, since)
		case t.gaps:
		case t.truncated != nil:
			h.changed(v, *t.truncated, since)
		default:
			unchanged(v, since)
		}
	}
	return nil
}

// endsWith reports whether each of the versions bears the stamp of the last change of its row that was read.
func (h *History) endsWith(relation uint32, hash keyHash, keys []keyset.Key, versions []*conflict.Version) bool {
	t := h.tables[relation]
	if t == nil || !slices.Equal(t.key, hash.names) {
		return false
	}
	for i, v := range versions {
		c, found := t.last[hash.of(keys[i])]
		if !found || c.deleted || c.at == 0 || v.Stamp != (keyset.Stamp{At: c.at, Author: h.authors[c.author]}) {
			return false
		}
	}
	return true
}

// changed adds the last change of a row to its version.
func (h *History) changed(v *conflict.Version, c change, since int64) {
	by := keyset.Stamp{At: c.at, Author: h.authors[c.author]}
	switch {
	case c.at == 0:
		return
	case !v.Present && c.deleted:
		v.Absence, v.Stamp = conflict.Logged, by
	case !v.Present:
		v.Absence = conflict.Unlogged
	case c.deleted:
		return // it has come back in a way that the log does not show
	case v.Loaded && c.inserted && by == v.Stamp:
		// The log has this INSERT like any other, but it has copied a row of unknown age.
	case !v.Dated():
		v.Rewritten, v.Partial = by.At != cmp.Or(v.RewrittenAt, v.Stamp.At), c.partial
		v.Dating, v.Stamp = conflict.Exact, by
	}
	if v.LogSince = since; (v.Present || c.deleted) && c.born != 0 && !v.Loaded {
		v.Inserted, v.Moved, v.Reinserted = keyset.Stamp{At: c.born, Author: h.authors[c.bornBy]}, c.moved, c.reborn
	}
}

// unchanged notes that the log has no change of a row.
func unchanged(v *conflict.Version, since int64) {
	v.LogSince = since
	if since != 0 && v.Present && !v.Dated() && (v.Stamp.At == keyset.Unknown || v.Stamp.At > since) {
		v.Dating, v.Stamp = conflict.AtLatest, keyset.Stamp{At: since}
	}
}

func (h *History) table(id uint32) *tableHistory {
	if h.tables[id] == nil {
		h.tables[id] = &tableHistory{last: map[uint64]change{}}
	}
	return h.tables[id]
}

// note records the last change of a row. Beyond the limit it forgets the table with the most rows.
func (h *History) note(t *tableHistory, row uint64, c change) {
	before := len(t.last)
	t.last[row] = c
	if h.rows += len(t.last) - before; h.rows <= h.limit {
		return
	}
	for _, other := range h.tables {
		if len(other.last) > len(t.last) {
			t = other
		}
	}
	h.restart(t, nil)
}

// restart forgets the changes of a table: they are void after a TRUNCATE, and otherwise lost.
func (h *History) restart(t *tableHistory, truncated *change) {
	if h.rows -= len(t.last); len(t.last) > 0 {
		t.last = map[uint64]change{}
	}
	h.orders, t.orders = h.orders-len(t.orders), nil
	t.truncated, t.gaps = truncated, truncated == nil
	h.forgetColumns(t.columns, h.latest)
}

// keyHash hashes the keys of a table, whatever the order of their columns.
type keyHash struct {
	seed    maphash.Seed
	columns []schema.KeyColumn
	// names are sorted; order has the place of each in a key.
	names []string
	order []int
}

func newKeyHash(seed maphash.Seed, columns []schema.KeyColumn) keyHash {
	names := schema.KeyNames(columns)
	sorted := slices.Sorted(slices.Values(names))
	return keyHash{seed: seed, columns: columns, names: sorted, order: keyset.Permutation(sorted, names)}
}

func (k keyHash) of(key keyset.Key) uint64 {
	if k.columns == nil {
		return 0
	}
	var h maphash.Hash
	h.SetSeed(k.seed)
	key = schema.Spelling(k.columns, key)
	for _, i := range k.order {
		_, _ = h.WriteString(key[i]) // it never fails
		_ = h.WriteByte(0)
	}
	return h.Sum64()
}
