package verification

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

const (
	// generations is for how many completed rounds of comparison a write is remembered. Concurrent writes by other nodes arrive
	// before its round's wait for replication ends, and are read from the WAL in the next round.
	generations = 3
	// mostRemembered limits the rows in one generation, and mostContested the number of contested rows (those that several nodes
	// write).
	mostRemembered, mostContested = 200_000, 100_000
	// crossedFor is how long further writes to a crossed row also count as crossed, because they may be based on a version
	// that lost a change. A row is crossed when an older write from another node is applied over a later one.
	crossedFor = 5 * time.Minute
	// mostUnread is how many rounds the restoring of an overwritten write is retried while some node's WAL cannot be read.
	mostUnread = 60
)

// contests watches a node's WAL for contested rows, those that several nodes write. It is safe for concurrent use.
type contests struct {
	node string
	seed maphash.Seed

	mu sync.Mutex
	// newest has each row's last write, by the hash of table and key. Each map (a generation) holds the writes of one round of
	// comparison, or of part of a busy one; the current map is first.
	newest [generations]map[uint64]lastWrite
	// crossed holds, by the hash of table and key, when an older write from another node was last applied over a later write to
	// the row. The row counts as crossed for the duration crossedFor after that.
	crossed map[uint64]time.Time
	tables  map[topology.TableName]*contestedTable
	rows    int
	// conflicts counts how often an older write of another node has overwritten one of this node.
	conflicts map[topology.TableName]int64
}

// lastWrite is the write to a row with the greatest commit timestamp, or the node's own write if that came later in the WAL.
type lastWrite struct {
	keyset.Stamp
	// stored is false if the write was a DELETE, or if the row has been deleted or inserted since.
	stored bool
}

type contestedTable struct {
	columns []string
	rows    map[string]contest
}

// contest is what is known of a row that several nodes write.
type contest struct {
	// crossed is the same as bykey.Wrote.Crossed. keptChanging is set if the row was written too often to be compared.
	crossed, keptChanging bool
	// overwritten is the commit timestamp of the node's own write, if an older UPDATE has replaced it and no further write has
	// followed.
	overwritten int64
	// unread counts the consecutive rounds in which that write could not be restored because some node's WAL was unreadable.
	unread int
	// inPart is set if the row was compared on a subset of the nodes, and has not changed since.
	inPart bool
}

// owed reports whether the row must be compared even if it is not among any node's written rows.
func (c contest) owed() bool { return c.crossed || c.keptChanging }

// contested holds rows of one table that were taken for comparison. overwritten holds the times of overwritten writes, by key ID.
type contested struct {
	bykey.RowSet
	overwritten map[string]int64
	// unread counts, for each overwritten write, the consecutive rounds in which unreadable WAL kept it from being restored.
	unread map[string]int
}

func newContests(node string) *contests {
	c := &contests{
		node: node, seed: maphash.MakeSeed(), crossed: map[uint64]time.Time{},
		tables: map[topology.TableName]*contestedTable{}, conflicts: map[topology.TableName]int64{},
	}
	c.forget()
	return c
}

// forget drops all remembered writes. It is needed before WAL is read a second time, when every write would seem older than
// the last one.
func (c *contests) forget() {
	for range generations {
		c.age()
	}
}

// age starts a new generation, and drops the oldest.
func (c *contests) age() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ageLocked()
}

func (c *contests) ageLocked() {
	copy(c.newest[1:], c.newest[:])
	c.newest[0] = make(map[uint64]lastWrite, len(c.newest[1]))
	maps.DeleteFunc(c.crossed, func(_ uint64, at time.Time) bool { return time.Since(at) > crossedFor })
}

// reader returns the callback for the changes in the WAL. authors maps replication origin names to node names.
func (c *contests) reader(authors map[string]string) func(bykey.Logged) {
	return func(l bykey.Logged) {
		by, repair := keyset.Stamp{At: l.Tx.Time, Author: c.node}, false
		if origin := l.Tx.Origin; origin != "" {
			by.Author, repair = db.Author(authors, origin), authors[origin] == ""
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.note(l, by, repair)
	}
}

// note records a change. unsent is set if it was made by Healer, or under a replication origin that belongs to no node.
func (c *contests) note(l bykey.Logged, by keyset.Stamp, unsent bool) {
	id := c.hash(l)
	last, known := c.last(id)
	if at := c.overwritten(l); at > last.At { // an overwritten write may wait longer than the generations last
		last, known = lastWrite{keyset.Stamp{At: at, Author: c.node}, true}, true
	}
	own := by.Author == c.node && !unsent
	older := known && by.At < last.At && !own && by.Author != "" && by.Author != last.Author
	switch {
	case older && unsent: // a repair that knew of no later write
	case older:
		last.stored = last.stored && l.Kind == wal.MsgUpdate
		c.cross(l, id, last)
	default:
		_, crossed := c.crossed[id]
		several := known && !unsent && by.Author != last.Author && (own || last.Author == c.node)
		c.change(l.Table, l.KeyColumns, l.Key, several || own && crossed, func(row *contest) {
			row.crossed, row.overwritten = row.crossed || own && crossed, 0
		})
		last = lastWrite{by, l.Kind != wal.MsgDelete}
	}
	c.newest[0][id] = last
	if len(c.newest[0]) >= mostRemembered {
		c.ageLocked()
	}
}

// cross records that a change was applied over a later write.
func (c *contests) cross(l bykey.Logged, id uint64, later lastWrite) {
	if later.Author == c.node {
		c.conflicts[l.Table]++
	}
	if len(c.crossed) < mostContested {
		c.crossed[id] = time.Now()
	}
	c.change(l.Table, l.KeyColumns, l.Key, true, func(row *contest) {
		row.crossed, row.overwritten = true, 0
		if later.Author == c.node && later.stored {
			row.overwritten = later.At
		}
	})
}

func (c *contests) hash(l bykey.Logged) uint64 {
	return maphash.Comparable(c.seed, l.Table) ^ maphash.Bytes(c.seed, l.Key)
}

func (c *contests) last(id uint64) (lastWrite, bool) {
	for _, generation := range c.newest {
		if last, known := generation[id]; known {
			return last, true
		}
	}
	return lastWrite{}, false
}

// overwritten returns the commit timestamp of the node's own write to the changed row, if an older UPDATE has replaced that
// write; otherwise 0.
func (c *contests) overwritten(l bykey.Logged) int64 {
	if t := c.tables[l.Table]; t != nil {
		return t.rows[string(l.Key)].overwritten
	}
	return 0
}

// change updates what is known about a contested row. A row that is not yet contested is added if add is set and there is
// room. Otherwise it is simply compared with the other written rows.
func (c *contests) change(table topology.TableName, columns []string, key []byte, add bool, how func(*contest)) {
	t := c.tables[table]
	if t != nil && !slices.Equal(t.columns, columns) { // the key was altered, so the whole table is compared
		c.rows, t = c.rows-len(t.rows), nil
		delete(c.tables, table)
	}
	var row contest
	has := false
	if t != nil {
		row, has = t.rows[string(key)]
	}
	if !has {
		if !add || c.rows >= mostContested {
			return
		}
		c.rows++
		if t == nil {
			t = &contestedTable{columns: columns, rows: map[string]contest{}}
			c.tables[table] = t
		}
	}
	row.inPart = false
	how(&row)
	t.rows[string(key)] = row
}

// again schedules a row of a set for the next round.
func (c *contests) again(set bykey.RowSet, key keyset.Key, how bykey.Wrote, overwritten int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.change(set.Table, set.KeyColumns, []byte(key.ID()), true, func(row *contest) {
		row.keptChanging, row.crossed, row.overwritten = true, row.crossed || how.Crossed, max(row.overwritten, overwritten)
	})
}

// postpone schedules the overwritten write of a taken row for the next round, because some node's WAL could not be read. It
// returns false after mostUnread such rounds.
func (c *contests) postpone(rows contested, key keyset.Key) bool {
	id := key.ID()
	unread := rows.unread[id] + 1
	if unread >= mostUnread {
		return false
	}
	c.again(rows.RowSet, key, bykey.Wrote{}, rows.overwritten[id])
	c.mu.Lock()
	defer c.mu.Unlock()
	c.change(rows.Table, rows.KeyColumns, []byte(id), false, func(row *contest) { row.unread = unread })
	return true
}

// waiting returns the number of contested rows that can be taken.
func (c *contests) waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rows
}

// take removes and returns at most most contested rows. Unless all is set, it drops the rows of which it only knows that this
// node and another wrote them: the last writer's agent compares those anyway.
func (c *contests) take(most int, all bool) []contested {
	return c.pick(most, func(row *contest) (picked, stays bool) { return all || row.owed(), false })
}

// takeForPart is like take, for a comparison on a subset of the nodes. Rows that are owed stay, to be compared on all nodes later.
func (c *contests) takeForPart(most int) []contested {
	return c.pick(most, func(row *contest) (picked, stays bool) {
		picked, row.inPart = !row.inPart, true
		return picked, row.owed()
	})
}

// pick gives each table an equal share of most. What a small table does not use goes to the others.
func (c *contests) pick(most int, choose func(*contest) (picked, stays bool)) (out []contested) {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := slices.SortedFunc(maps.Keys(c.tables), func(a, b topology.TableName) int { return len(c.tables[a].rows) - len(c.tables[b].rows) })
	for i, name := range names {
		t, tables := c.tables[name], len(names)-i
		c.rows -= len(t.rows)
		picked := t.pick(name, (most+tables-1)/tables, choose)
		c.rows += len(t.rows)
		if len(t.rows) == 0 {
			delete(c.tables, name)
		}
		most -= len(picked.Keys)
		if len(picked.Keys) > 0 {
			out = append(out, picked)
		}
	}
	return out
}

func (t *contestedTable) pick(name topology.TableName, most int, choose func(*contest) (picked, stays bool)) contested {
	out := contested{bykey.RowSet{Table: name, KeyColumns: t.columns}, map[string]int64{}, map[string]int{}}
	for id, row := range t.rows {
		if len(out.Keys) == most {
			break
		}
		picked, stays := choose(&row)
		t.rows[id] = row
		if !stays {
			delete(t.rows, id)
		}
		if !picked {
			continue
		}
		out.Keys, out.Wrote = append(out.Keys, keyset.DecodeKey(id)), append(out.Wrote, bykey.Wrote{Crossed: row.crossed})
		if row.overwritten != 0 {
			out.overwritten[id], out.unread[id] = row.overwritten, row.unread
		}
	}
	return out
}

// counted returns the conflicts since the last call.
func (c *contests) counted() map[topology.TableName]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := c.conflicts
	c.conflicts = map[topology.TableName]int64{}
	return out
}

// wroteAt returns what the WAL shows about row i of a set.
func wroteAt(set bykey.RowSet, i int) bykey.Wrote {
	if i >= 0 && i < len(set.Wrote) {
		return set.Wrote[i]
	}
	return bykey.Wrote{}
}
