package evidence

import (
	"bytes"
	"context"
	"slices"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Tail holds the rows that selected transactions in the WAL have written or deleted.
type Tail struct {
	// Since returns the time from which the WAL contains every change to a table; zero if there is none.
	Since  func(topology.TableName) time.Time
	Tables map[topology.TableName]*TailTable
}

// TailTable has the changes of one table.
type TailTable struct {
	KeyColumns []string
	Changes    []TailChange
	// Unnamed is set if rows were changed that Changes does not list: the table has no key, was truncated, or had too many
	// changes.
	Unnamed bool
}

// TailChange is a write or a deletion. Author and At are the origin and commit timestamp of its transaction.
type TailChange struct {
	Key      keyset.Key
	Author   string
	At       time.Time
	Inserted bool
	// Unsent is set if the change is not replicated, because Healer or a session with its own replication origin made it.
	Unsent bool
	// Columns name the Values that were written, if these were asked for. Unchanged TOAST values are left out.
	Columns []string
	Values  [][]byte
}

// mostTail limits the number of changes in a Tail, at about 130 bytes each.
const mostTail = 1 << 20

// collector fills a Tail while WAL is read. A nil collector does nothing.
type collector struct {
	Tail
	wanted  func(author string, at time.Time) bool
	values  bool
	changes int
	// sift, if set, says which of the wanted changes are collected, and under which key.
	sift func(r *reader, t *tableHistory, key keyset.Key, m *wal.Change) (keyset.Key, bool)
}

// Tail reads all of the node's retained WAL. It returns the changes of the wanted transactions, and all changes that are not
// replicated (see TailChange.Unsent). authors maps replication origin names to node names.
func (h *History) Tail(ctx context.Context, node string, authors map[string]string, values bool, wanted func(author string, at time.Time) bool) (Tail, error) {
	c := &collector{Tail: Tail{Tables: map[topology.TableName]*TailTable{}}, wanted: wanted, values: values}
	return h.readAnew(ctx, Node{Name: node, Authors: authors}, c)
}

// readAnew reads all of the retained WAL again, and passes it to a collector.
func (h *History) readAnew(ctx context.Context, n Node, c *collector) (Tail, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.until, h.opened = 0, time.Now()
	h.problem = h.readOn(ctx, n, c)
	c.Since = h.since
	return c.Tail, h.problem
}

// collect adds a change of the current transaction to the tail. A nil key means that any row may have changed.
func (r *reader) collect(t *tableHistory, key keyset.Key, m *wal.Change) {
	c, author, at := r.tail, r.authors[r.tx.author], keyset.Time(r.tx.at)
	if c == nil || !r.unsent && !c.wanted(author, at) {
		return
	}
	if c.sift != nil {
		var keep bool
		key, keep = c.sift(r, t, key, m)
		if !keep {
			return
		}
	}
	into := c.Tables[t.name]
	if into == nil {
		into = &TailTable{}
		c.Tables[t.name] = into
	}
	if key != nil && into.KeyColumns == nil {
		into.KeyColumns = t.binding.KeyColumns()
	}
	if key == nil || c.changes == mostTail || !slices.Equal(into.KeyColumns, t.binding.KeyColumns()) {
		into.Unnamed = true
		return
	}
	change := TailChange{Key: key, Author: author, At: at, Inserted: m.Kind == wal.MsgInsert, Unsent: r.unsent}
	for i, d := range m.New {
		if column := t.binding.Rel.Columns[i]; c.values && !column.Dropped && d.Kind != wal.DatumUnchanged {
			change.Columns, change.Values = append(change.Columns, column.Name), append(change.Values, bytes.Clone(d.Text))
		}
	}
	into.Changes = append(into.Changes, change)
	c.changes++
}
