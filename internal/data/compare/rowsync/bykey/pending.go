package bykey

import (
	"maps"
	"slices"
	"sync"

	"healer/internal/sql/keyset"
	"healer/topology"
)

// Pending holds the keys of rows that were written but not yet compared, each once. Cut makes the rows collected so far due,
// and Take removes due rows for comparison. It is safe for concurrent use.
type Pending struct {
	limit int

	mu sync.Mutex
	// tables has what was written since the last Cut, due what was written before.
	tables, due writtenTables
	// kept is the number of rows in tables plus the number in due.
	kept int
	// whole holds the written tables whose changed rows are unknown, with the reason. keyless holds the written tables without
	// a key, whose changed rows are never known.
	whole   map[topology.TableName]string
	keyless map[topology.TableName]bool
}

// NewPending returns a Pending that keeps at most limit rows.
func NewPending(limit int) *Pending {
	return &Pending{
		limit: limit, tables: writtenTables{}, due: writtenTables{},
		whole: map[topology.TableName]string{}, keyless: map[topology.TableName]bool{},
	}
}

// writtenTables has the written rows by table.
type writtenTables map[topology.TableName]*writtenTable

func (t writtenTables) rows() (n int) {
	for _, table := range t {
		n += len(table.keys)
	}
	return n
}

// writtenTable holds the keys of the written rows of one table, and what the WAL shows about their last writes.
type writtenTable struct {
	columns []string
	keys    map[string]Wrote
}

// Wrote is what a node's WAL shows about its last write of a row.
type Wrote struct {
	// Updated is set if the write was an UPDATE. Unsent is set if it was made under a replication origin that belongs to no
	// other node, so that it is not replicated.
	Updated, Unsent bool
	// Crossed is set if the node has applied another node's write of the row over a later one.
	Crossed bool
	// kept is set if none of the writes has deleted the row or changed its key.
	kept bool
}

// MaybeRemoved returns the keys of a set, without those that the node's writes are known to have left in place.
func MaybeRemoved(set RowSet) (keys []keyset.Key) {
	for i, key := range set.Keys {
		if i >= len(set.Wrote) || !set.Wrote[i].kept {
			keys = append(keys, key)
		}
	}
	return keys
}

// Unknown records that a table was written but its changed rows are unknown, and why.
func (p *Pending) Unknown(table topology.TableName, why string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.whole[table] = why
}

// hasKey notes whether a written table has a key.
func (p *Pending) hasKey(table topology.TableName, yes bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case !yes:
		p.keyless[table] = true
	case p.keyless[table]:
		delete(p.keyless, table)
		p.whole[table] = "it had no key before"
	}
}

// TooMany is the reason for a table whose changed rows were forgotten because the limit was reached.
const TooMany = "too many of its rows were written at once"

// Note records that a row was written.
func (p *Pending) Note(name topology.TableName, columns []string, key keyset.Key, how Wrote) {
	p.note(name, columns, key.Encode(), how)
}

// note is Note for an encoded key. It returns false if the table's rows were forgotten instead.
func (p *Pending) note(name topology.TableName, columns []string, id string, how Wrote) (kept bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.addTo(p.tables, name, columns, id, how)
	if p.kept <= p.limit {
		return true
	}
	largest := p.tables.largest()
	p.forget(p.tables, largest, TooMany)
	return largest != name
}

func (p *Pending) addTo(to writtenTables, name topology.TableName, columns []string, id string, how Wrote) {
	t := to[name]
	if t != nil && !slices.Equal(t.columns, columns) {
		p.forget(to, name, "its key was altered")
		t = nil
	}
	if t == nil {
		t = &writtenTable{columns: columns, keys: map[string]Wrote{}}
		to[name] = t
	}
	before := len(t.keys)
	t.note(id, how)
	p.kept += len(t.keys) - before
}

// note adds to what is known about a row. Once Crossed is set, it stays set until the row is taken.
func (t *writtenTable) note(id string, how Wrote) {
	was, known := t.keys[id]
	kept := how.kept && (was.kept || !known)
	crossed := was.Crossed || how.Crossed
	if !how.Updated && !how.Unsent {
		how = was
	}
	how.Crossed, how.kept = crossed, kept
	t.keys[id] = how
}

// forget drops the rows of a table, which must then be compared as a whole.
func (p *Pending) forget(of writtenTables, name topology.TableName, why string) {
	p.kept -= len(of[name].keys)
	delete(of, name)
	p.whole[name] = why
}

func (t writtenTables) largest() (name topology.TableName) {
	most := -1
	for n, table := range t {
		if len(table.keys) > most {
			name, most = n, len(table.keys)
		}
	}
	return name
}

// Cut makes all rows due that were written since the last call.
func (p *Pending) Cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, t := range p.tables {
		if old := p.due[name]; old == nil || !slices.Equal(old.columns, t.columns) {
			if old != nil {
				p.whole[name] = "its key was altered"
			}
			p.due[name] = t
			continue
		}
		for id, how := range t.keys {
			p.due[name].note(id, how)
		}
	}
	p.tables = writtenTables{}
	p.kept = p.due.rows()
}

// Due returns the number of rows that are due and have not been taken.
func (p *Pending) Due() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.due.rows()
}

// Len is how many rows are kept altogether.
func (p *Pending) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.kept
}

// Whole returns the tables written since the last call whose changed rows are unknown, each with the reason.
func (p *Pending) Whole() map[topology.TableName]string {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := p.whole
	p.whole = map[topology.TableName]string{}
	return out
}

// Keyless returns the tables that were written and have no key.
func (p *Pending) Keyless() []topology.TableName {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.SortedFunc(maps.Keys(p.keyless), topology.TableName.Compare)
}

// Take removes and returns at most most due rows of one table. It ignores the tables for which aside is true, and returns an
// empty set if no other table has due rows.
func (p *Pending) Take(most int, aside func(topology.TableName) bool) (set RowSet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	names := slices.DeleteFunc(slices.SortedFunc(maps.Keys(p.due), topology.TableName.Compare), aside)
	if len(names) == 0 {
		return RowSet{}
	}
	name := names[0]
	t := p.due[name]
	set = RowSet{Table: name, KeyColumns: t.columns}
	ids := make([]string, 0, min(most, len(t.keys)))
	for id := range t.keys {
		if len(ids) == most {
			break
		}
		ids = append(ids, id)
	}
	slices.Sort(ids) // roughly index order, which makes the lookups faster
	for _, id := range ids {
		set.Keys, set.Wrote = append(set.Keys, keyset.DecodeKey(id)), append(set.Wrote, t.keys[id])
		delete(t.keys, id)
	}
	p.kept -= len(set.Keys)
	if len(t.keys) == 0 {
		delete(p.due, name)
	}
	return set
}

// Add makes rows due again, or for the first time.
func (p *Pending) Add(set RowSet) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if t := p.due[set.Table]; t != nil && !slices.Equal(t.columns, set.KeyColumns) {
		p.whole[set.Table] = "its key was altered"
		return
	}
	for i, key := range set.Keys {
		var how Wrote
		if i < len(set.Wrote) {
			how = set.Wrote[i]
		}
		p.addTo(p.due, set.Table, set.KeyColumns, key.Encode(), how)
	}
}
