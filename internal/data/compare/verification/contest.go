package verification

import (
	"hash/maphash"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/wal"
	"healer/topology"
)

const (
	// generations is for how many passed rounds a write is remembered. The writes that others made at the same time
	// arrive before the barrier of its round, and are read in the next.
	generations = 3
	// mostRemembered limits the rows of a generation, mostContested the contested ones.
	mostRemembered, mostContested = 200_000, 100_000
	// crossedFor is how long further writes of a crossed row count as crossed: they may carry on what was lost.
	crossedFor = 5 * time.Minute
	// mostUnread is for how many rounds an overwritten write waits for a history that cannot be read.
	mostUnread = 60
)

// contests finds in a node's log the rows that several nodes write. It is safe for concurrent use.
type contests struct {
	node string
	seed maphash.Seed

	mu sync.Mutex
	// newest has the last writes by the hash of table and key, the youngest generation first.
	newest [generations]map[uint64]lastWrite
	// crossed has when rows were last crossed.
	crossed map[uint64]time.Time
	tables  map[topology.TableName]*contestedTable
	rows    int
	// conflicts counts how often an older write of another node has overwritten one of this node.
	conflicts map[topology.TableName]int64
}

// lastWrite is the write of a row with the greatest commit timestamp, or the node's own if that came later.
type lastWrite struct {
	keyset.Stamp
	// stored is set unless it was a DELETE, or the row was deleted or inserted since.
	stored bool
}

type contestedTable struct {
	columns []string
	rows    map[string]contest
}

// contest is what is known of a row that several nodes write.
type contest struct {
	// crossed is as in bykey.Wrote. unsettled is set if the row was written too often to be compared.
	crossed, unsettled bool
	// overwritten is the commit timestamp of the node's own write, if an older UPDATE has replaced it and none has followed.
	overwritten int64
	// unread is in how many rounds in succession that write was not put back because a history could not be read.
	unread int
	// inPart is set if it was compared on some of the nodes, and has not changed since.
	inPart bool
}

// owed reports whether the row has to be compared even if it is among no node's written rows.
func (c contest) owed() bool { return c.crossed || c.unsettled }

// contested are rows of one table that were taken, with the times of overwritten writes by the IDs of their keys.
type contested struct {
	bykey.RowSet
	overwritten map[string]int64
	// unread has contest.unread for these writes.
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

// forget is for a log that is read again: each write would seem to be older than the last one.
func (c *contests) forget() {
	for range generations {
		c.age()
	}
}

// age begins a generation.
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

// reader returns what takes the changes of a log, whose origins have these authors.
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

// note takes a change. One that is unsent was made by Healer, or under an origin of no node.
func (c *contests) note(l bykey.Logged, by keyset.Stamp, unsent bool) {
	id := c.hash(l)
	last, known := c.last(id)
	if at := c.overwritten(l); at > last.At { // it may wait for longer than writes are remembered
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
	if c.newest[0][id] = last; len(c.newest[0]) >= mostRemembered {
		c.ageLocked()
	}
}

// cross notes that a change was applied over a later write.
func (c *contests) cross(l bykey.Logged, id uint64, later lastWrite) {
	if later.Author == c.node {
		c.conflicts[l.Table]++
	}
	if len(c.crossed) < mostContested {
		c.crossed[id] = time.Now()
	}
	c.change(l.Table, l.KeyColumns, l.Key, true, func(row *contest) {
		if row.crossed, row.overwritten = true, 0; later.Author == c.node && later.stored {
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

// overwritten returns contest.overwritten for the row of a change.
func (c *contests) overwritten(l bykey.Logged) int64 {
	if t := c.tables[l.Table]; t != nil {
		return t.rows[string(l.Key)].overwritten
	}
	return 0
}

// change changes what is known of a contested row. One that is not yet is added if that is wanted and there is room;
// otherwise it is compared with the other written rows.
func (c *contests) change(table topology.TableName, columns []string, key []byte, add bool, how func(*contest)) {
	t := c.tables[table]
	if t != nil && !slices.Equal(t.columns, columns) { // its key was altered, so it is compared whole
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
		if c.rows++; t == nil {
			t = &contestedTable{columns: columns, rows: map[string]contest{}}
			c.tables[table] = t
		}
	}
	row.inPart = false
	how(&row)
	t.rows[string(key)] = row
}

// again has a row of a set come in the next round.
func (c *contests) again(set bykey.RowSet, key keyset.Key, how bykey.Wrote, overwritten int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.change(set.Table, set.KeyColumns, []byte(key.ID()), true, func(row *contest) {
		row.unsettled, row.crossed, row.overwritten = true, row.crossed || how.Crossed, max(row.overwritten, overwritten)
	})
}

// postpone has the overwritten write of a row that was taken come in the next round, because a history could not be read.
// It returns false if that was so too often.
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

// waiting is how many rows there are to take.
func (c *contests) waiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.rows
}

// take returns so many of the rows at most, and forgets them. Unless all are wanted, it drops those of which no more is known
// than that this node and another have written them: these are among the rows of their last writer.
func (c *contests) take(most int, all bool) []contested {
	return c.pick(most, func(row *contest) (picked, stays bool) { return all || row.owed(), false })
}

// takeForPart is take for a comparison on some of the nodes. Rows that are owed stay for one on all.
func (c *contests) takeForPart(most int) []contested {
	return c.pick(most, func(row *contest) (picked, stays bool) {
		picked, row.inPart = !row.inPart, true
		return picked, row.owed()
	})
}

// pick gives each table an equal share, and what a small one leaves to the others.
func (c *contests) pick(most int, choose func(*contest) (picked, stays bool)) (out []contested) {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := slices.SortedFunc(maps.Keys(c.tables), func(a, b topology.TableName) int { return len(c.tables[a].rows) - len(c.tables[b].rows) })
	for i, name := range names {
		t, tables := c.tables[name], len(names)-i
		c.rows -= len(t.rows)
		picked := t.pick(name, (most+tables-1)/tables, choose)
		if c.rows += len(t.rows); len(t.rows) == 0 {
			delete(c.tables, name)
		}
		if most -= len(picked.Keys); len(picked.Keys) > 0 {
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
		if t.rows[id] = row; !stays {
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

// wroteAt is what the log shows of a row of a set.
func wroteAt(set bykey.RowSet, i int) bykey.Wrote {
	if i >= 0 && i < len(set.Wrote) {
		return set.Wrote[i]
	}
	return bykey.Wrote{}
}
