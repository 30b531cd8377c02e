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
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Node is a server that is asked for evidence.
type Node struct {
	Name string
	// Conn is a session with db.TextSettings, used only for reading. Authors maps replication origin names to node names.
	Conn    *pgconn.PgConn
	Authors map[string]string
	// History is nil if the node's WAL is not to be read.
	History *History
	// Seen is when the versions in question were first read; zero means just now. If the WAL was read after that, it is not
	// read again.
	Seen time.Time
}

// mostRows limits the number of rows that a History remembers, at about 50 bytes each.
const mostRows = 4 << 20

// History remembers the last change to each row in a node's WAL. The WAL is read on first use, and incrementally after that. A
// History holds no connection between calls, and is safe for concurrent use.
type History struct {
	open    OpenLog
	connect func(context.Context) (*pgconn.PgConn, error)
	seed    maphash.Seed
	limit   int
	// byColumn lists the tables for which changes to individual columns are kept, using at most mostBytes.
	byColumn  []topology.TableName
	mostBytes int
	// mostEntries limits entries, the number of changes to delta-apply columns that are kept.
	mostEntries int
	// recent, if set, has only the end of the same WAL.
	recent *History

	mu sync.Mutex
	// opened is when the WAL was last opened, and until the LSN up to which it has been read (0 if it has not). problem is the
	// error that ended the last read of the WAL early.
	opened  time.Time
	until   topology.LSN
	problem error
	since   func(topology.TableName) time.Time
	begins  time.Time
	entries int
	tables  map[uint32]*tableHistory
	rows    int
	orders  int
	authors []string
	// bytes is the memory used by the column histories. latest is the greatest commit timestamp read so far.
	bytes  int
	latest int64
}

// tableHistory has the changes of one table, by the hash of the key.
type tableHistory struct {
	// logged is the table's latest Relation message in the WAL. Once identified is set, binding holds the key of that
	// relation, or is nil if the relation has no key that the table still has.
	logged     *wal.Relation
	identified bool
	binding    *keyed
	name       topology.TableName
	// key names the key's columns, sorted.
	key  []string
	last map[uint64]change
	// orders has an entry for those of the rows in last that need one.
	orders map[uint64]*rowOrder
	// columns is nil unless the table's conflicts are resolved by column.
	columns *columnHistory
	sums    sumHistory
	// truncated is the last TRUNCATE, which is older than everything in last.
	truncated *change
	// gaps is set if some changes were not recorded. A missing entry in last then proves nothing.
	gaps bool
	// removed is the time of the latest change other than an INSERT.
	removed int64
}

// change is a write or a deletion. born is the time at which the row got its key, if the WAL shows that. author and bornBy are
// indexes into History.authors.
type change struct {
	at, born                          int64
	author, bornBy                    int16
	deleted, inserted, partial, moved bool
	// reborn is set if another row had the key before.
	reborn bool
	// unsent is the same as write.unsent. original is set if a client inserted the row, and the WAL shows no other row with
	// its key.
	unsent, original bool
	// repaired is set if this change, or an earlier one since the row got its key, was a repair.
	repaired bool
}

// NewHistory returns a History of the WAL that open reads. connect opens a session on the same node. byColumn lists the tables
// whose conflicts are resolved by column.
func NewHistory(open OpenLog, connect func(context.Context) (*pgconn.PgConn, error), byColumn ...topology.TableName) *History {
	return &History{
		open: open, connect: connect, seed: maphash.MakeSeed(), byColumn: byColumn,
		limit: mostRows, mostBytes: mostColumnBytes, mostEntries: mostEntries,
	}
}

// Problem returns the error from the last attempt to read the WAL, or nil.
func (h *History) Problem() error {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.problem
}

// Consult adds what the node's WAL shows to versions that have been through CheckTimestamps. keys are the keys of their rows.
// If columns is nil, it only records how far back the WAL of the table goes. WAL that cannot be read adds nothing and is not
// an error; see Problem.
func (n Node) Consult(ctx context.Context, tab *schema.Table, columns []schema.KeyColumn, keys []keyset.Key, versions []*conflict.Version) error {
	return n.consult(ctx, tab, columns, keys, versions, false)
}

// consult implements Consult. With timesOnly, the WAL is not opened again if the WAL already read contains these versions.
// Opening it is expensive: it takes two new sessions and a slot, and the server decodes all the WAL that the slot retains.
func (n Node) consult(ctx context.Context, tab *schema.Table, columns []schema.KeyColumn, keys []keyset.Key, versions []*conflict.Version, timesOnly bool) error {
	h := n.History
	if h == nil || len(keys) == 0 {
		return nil
	}
	relation, err := n.oidOf(ctx, tab)
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	hash := newKeyHash(h.seed, columns)
	current := timesOnly && h.problem == nil && h.endsWith(relation, hash, keys, versions)
	if !current && !h.readAfter(ctx, n) {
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
			t.columns.addTo(row, v)
		}
		switch {
		case columns == nil:
			v.LogSince = since
			if since != 0 {
				v.InsertsSince = max(since, t.removed+1)
			}
		case !legible:
		case found && t.gaps && c.born == 0 && v.Present: // its INSERT may be among the forgotten changes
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

// readAfter reads on unless that was done after n.Seen, and reports whether the WAL could be read.
func (h *History) readAfter(ctx context.Context, n Node) bool {
	current := !n.Seen.IsZero() && h.opened.After(n.Seen)
	if !current || h.problem != nil {
		h.opened = time.Now()
		h.problem = h.readOn(ctx, n, nil)
	}
	return h.problem == nil
}

func (n Node) oidOf(ctx context.Context, tab *schema.Table) (uint32, error) {
	var id int64
	got, err := db.Query(ctx, n.Conn, `SELECT $1::regclass::oid`, []byte(tab.SQL()))
	if err == nil {
		err = db.Numbers(got[0], &id)
	}
	if err != nil {
		return 0, fmt.Errorf("cannot look up the OID of table %s on %s, which is needed to find the table's changes in the WAL: %w", tab.Name, n.Name, err)
	}
	return uint32(id), nil //nolint:gosec // an oid
}

// endsWith reports whether every version has the stamp of the last change to its row that has been read from the WAL.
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
		return // the row has reappeared in a way that the WAL does not show
	case v.Loaded && c.inserted && by == v.Stamp:
		// The WAL has this INSERT like any other, but it only loaded a row of unknown age.
	case !v.Dated():
		v.Rewritten, v.Partial = by.At != cmp.Or(v.RewrittenAt, v.Stamp.At), c.partial
		v.Dating, v.Stamp = conflict.Exact, by
	}
	v.LogSince, v.Repaired = since, c.repaired
	if (v.Present || c.deleted) && c.born != 0 && !v.Loaded {
		v.Inserted, v.Moved, v.Reinserted = keyset.Stamp{At: c.born, Author: h.authors[c.bornBy]}, c.moved, c.reborn
	}
}

// unchanged records in v that the WAL contains no change to the row.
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
	h.rows += len(t.last) - before
	if h.rows <= h.limit {
		return
	}
	for _, other := range h.tables {
		if len(other.last) > len(t.last) {
			t = other
		}
	}
	h.restart(t, nil)
}

// restart forgets the changes to a table. After a TRUNCATE they no longer matter; otherwise the table is flagged as having gaps.
func (h *History) restart(t *tableHistory, truncated *change) {
	h.rows -= len(t.last)
	if len(t.last) > 0 {
		t.last = map[uint64]change{}
	}
	h.orders, t.orders = h.orders-len(t.orders), nil
	t.truncated, t.gaps = truncated, truncated == nil
	h.forgetColumns(t.columns, h.latest)
	h.forgetSums(t, h.latest)
}

// keyHash hashes the keys of a table, whatever the order of their columns.
type keyHash struct {
	seed    maphash.Seed
	columns []schema.KeyColumn
	// names are the sorted column names, and order holds the position of each within a key.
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
