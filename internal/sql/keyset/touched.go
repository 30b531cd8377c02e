package keyset

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/topology"
)

// Row is what is known of one row that a replayed gap has written.
type Row struct {
	// Inserted is set if the gap inserted the row. Every survivor has then had the row, so one that lacks it must have deleted it.
	Inserted bool
	// Holders lists the source nodes whose WAL contains the change, which proves that they once had the row.
	Holders []string
	// Taken lists the survivors from which Healer removed the row to unblock an apply worker. If the row is missing on one of
	// them, that does not mean that a client deleted it.
	Taken []string
	// Tombstone is the last known DELETE of the row; nil if there is none.
	Tombstone *Stamp
	// wrote is the gap's last write of the row, zero if it has only deleted the row.
	wrote Stamp
	// LostClash is the gap's last write that was skipped during replay because it violated a unique constraint; nil if there is
	// none.
	LostClash *LostClash
	// uncertain is set if Find created this entry without knowing whether the key is in the spill files or was never touched. The
	// entry then counts only if the files have an earlier record of the key. If the gap touches the key afterwards, the uncertain
	// entry moves to the before field of the new one.
	uncertain bool
	before    *Row
}

// LostClash is a write that lost to another row with the same unique value.
type LostClash struct {
	// Write is the write that lost, or zero if the gap has written the row again since. To is the write that won.
	Write, To Stamp
}

// Table has the touched keys of one table.
type Table struct {
	// Columns are the key columns, in the order of each Key.
	Columns []string
	keys    map[string]*Row
	// spilled is the path prefix of the table's spill files, or empty if there are none. records is the number of records in
	// them.
	spilled string
	records int
	// log is the append log with the newest records, and logged is their number; see touchlog.go.
	log    []byte
	logged int
	// Sent lists the columns that the source replicates. Other columns may differ between the nodes.
	Sent []string
	// Whole is set if the table has no key, so that the whole row serves as the key.
	Whole bool
	// Truncation is the last known TRUNCATE. A row that is not newer than it, and is missing on some node, counts as deleted by
	// it. Sweep is set if the gap truncated the table, so that all its rows count as touched.
	Truncation *Stamp
	Sweep      bool
}

// Touched is the set of rows that replayed gaps have written, with any deletions of those rows that were found in the sources'
// WAL. It is not safe for concurrent use.
type Touched struct {
	// Origins holds, for each lost node whose gap is covered, the commit timestamps of the gap's first and last transaction.
	Origins map[string]Span
	Tables  map[topology.TableName]*Table
	// Unchecked lists the tables whose rows a gap has computed, but of which the nodes share only a part. No set of keys
	// describes that part.
	Unchecked []topology.TableName
	// spill is nil if everything stays in memory. Err is the first error.
	spill *spill
	Err   error
	// sole caches, for each source, a Holders slice that contains only that source, so that many rows can share it.
	sole map[string][]string
	// slab holds allocated rows that are not in use yet.
	slab []Row
}

// Span is a closed range of commit timestamps.
type Span struct{ First, Last int64 }

// New returns an empty set in memory.
func New() *Touched { return NewIn(Spill{}) }

// NewIn returns an empty set that spills to disk as configured by o.
func NewIn(o Spill) *Touched {
	return &Touched{
		Origins: map[string]Span{}, Tables: map[topology.TableName]*Table{},
		spill: newSpill(o), sole: map[string][]string{},
	}
}

// Len returns the number of keys. After keys were spilled it is an upper bound: a key
// that was touched again counts twice.
func (t *Touched) Len() int {
	t.drainLogs()
	n := 0
	for _, tab := range t.Tables {
		n += tab.Len()
	}
	return n
}

// Len is an upper bound of the number of the table's keys.
func (t *Table) Len() int { return len(t.keys) + t.records + t.logged }

// Take records that rows are removed from a survivor to unblock an apply worker.
func (t *Touched) Take(node string, name topology.TableName, columns []string, keys []Key) {
	for _, k := range keys {
		t.Add(name, columns, k, "").follow(&Row{Taken: []string{node}})
	}
}

// Committed widens the origin's Span to include a transaction that committed at the given time.
func (t *Touched) Committed(origin string, at int64) {
	s, ok := t.Origins[origin]
	if !ok {
		s = Span{First: at, Last: at}
	}
	t.Origins[origin] = Span{First: min(s.First, at), Last: max(s.Last, at)}
}

// Add records that the gap wrote a row, and returns the row's entry.
func (t *Touched) Add(name topology.TableName, columns []string, key Key, source string) *Row {
	t.drainLogs()
	return t.AddTo(t.Table(name, columns), []byte(key.Encode()), source)
}

// AddTo is like Add, for a caller that already has the table's entry and the encoded key.
func (t *Touched) AddTo(tab *Table, id []byte, source string) *Row {
	e := tab.keys[string(id)]
	if e == nil {
		id := string(id)
		t.room(id)
		e = t.fresh()
		e.Holders = t.soleHolder(source)
		tab.keys[id] = e
		return e
	}
	if e.uncertain {
		e = &Row{before: e}
		tab.keys[string(id)] = e
	}
	e.hold(source)
	return e
}

// fresh returns a new Row. Rows are allocated in groups, which is cheaper.
func (t *Touched) fresh() *Row {
	if len(t.slab) == 0 {
		t.slab = make([]Row, 64)
	}
	e := &t.slab[0]
	t.slab = t.slab[1:]
	return e
}

func (t *Touched) soleHolder(source string) []string {
	if source == "" {
		return nil
	}
	if t.sole[source] == nil {
		t.sole[source] = []string{source}
	}
	return t.sole[source]
}

// Table returns a table's entry, and creates it if there is none.
func (t *Touched) Table(name topology.TableName, columns []string) *Table {
	tab := t.Tables[name]
	if tab == nil {
		tab = &Table{Columns: columns, keys: map[string]*Row{}}
		t.Tables[name] = tab
	}
	return tab
}

// Forget removes a table with its keys.
func (t *Touched) Forget(name topology.TableName) {
	t.drainLogs()
	delete(t.Tables, name)
}

// Truncated records a TRUNCATE of the table. Only the latest one is kept.
func (t *Table) Truncated(by Stamp) {
	if t.Truncation == nil || by.After(*t.Truncation) {
		t.Truncation = &by
	}
}

// Find returns the entry for a key, or nil if the gap has not written it. If that is unknown because keys were spilled, it
// returns an uncertain entry, which takes effect only if the gap did write the key.
func (t *Touched) Find(name topology.TableName, key Key) *Row {
	tab := t.Tables[name]
	if tab == nil {
		return nil
	}
	t.drainLogs()
	id := key.Encode()
	e := tab.keys[id]
	if e == nil && tab.spilled != "" {
		t.room(id)
		e = &Row{uncertain: true}
		tab.keys[id] = e
	}
	return e
}

// written records that the gap wrote the row again later, which cancels an earlier deletion or lost clash.
func (e *Row) written(by Stamp) {
	if e.LostClash != nil {
		e.LostClash = &LostClash{To: e.LostClash.To}
	}
	if e.Tombstone != nil && !e.Tombstone.After(by) {
		e.Tombstone = nil
	}
	if by.After(e.wrote) || e.wrote == (Stamp{}) {
		e.wrote = by
	}
}

// NoteLostClash records that a write was skipped because it lost to another row. If that write was also recorded as a
// deletion, the deletion is cancelled.
func (e *Row) NoteLostClash(d LostClash) {
	e.LostClash = &d
	if e.Tombstone != nil && *e.Tombstone == d.Write {
		e.Tombstone = nil
	}
}

// Beaten reports whether the given write is the one that was skipped because another row had the same unique value.
func (e *Row) Beaten(write Stamp) bool { return e.LostClash != nil && e.LostClash.Write == write }

// Deleted records a deletion of the row. Only the latest one is kept.
func (e *Row) Deleted(by Stamp) {
	if e.Tombstone == nil || by.After(*e.Tombstone) {
		e.Tombstone = &by
	}
}

// Merge combines the keys of several replays.
func Merge(all []*Touched) (*Touched, error) {
	all = slices.DeleteFunc(slices.Clone(all), func(t *Touched) bool { return t == nil })
	if len(all) == 1 {
		return all[0], nil
	}
	out := New()
	for _, t := range all {
		if t.spill != nil {
			out = NewIn(Spill{Dir: t.spill.base, Bytes: t.spill.limit})
			break
		}
	}
	for _, t := range all {
		for origin, s := range t.Origins {
			out.Committed(origin, s.First)
			out.Committed(origin, s.Last)
		}
		for name, tab := range t.Tables {
			if err := out.mergeTable(name, t, tab); err != nil {
				return nil, errors.Join(err, out.Close())
			}
		}
	}
	return out, nil
}

func (t *Touched) mergeTable(name topology.TableName, of *Touched, from *Table) error {
	order := make([]int, len(from.Columns))
	for i := range order {
		order[i] = i
	}
	if have := t.Tables[name]; have != nil {
		order = Permutation(have.Columns, from.Columns)
		if order == nil {
			return codes.New("key_differs").Errorf("cannot match the rows of table %s between the surviving nodes: "+
				"its key columns are %q on one node and %q on another", name, have.Columns, from.Columns)
		}
	}
	columns := from.Columns
	if have := t.Tables[name]; have != nil {
		columns = have.Columns
	}
	into := t.Table(name, columns)
	into.Whole, into.Sweep = into.Whole || from.Whole, into.Sweep || from.Sweep
	if into.Sent == nil {
		into.Sent = from.Sent
	}
	if from.Truncation != nil {
		into.Truncated(*from.Truncation)
	}
	err := of.Each(from, func(id string, e *Row) error {
		into := t.Add(name, columns, reorder(DecodeKey(id), order), "")
		// Leave out e.wrote, so that a write found in one source's WAL does not cancel a deletion found in another's.
		into.follow(&Row{Inserted: e.Inserted, Holders: e.Holders, Taken: e.Taken, Tombstone: e.Tombstone, LostClash: e.LostClash})
		return t.Err
	})
	if err != nil {
		return fmt.Errorf("cannot list the changed rows of table %s in order to compare them: %w", name, err)
	}
	return nil
}

func reorder(k Key, order []int) Key {
	out := make(Key, len(order))
	for i, j := range order {
		out[i] = k[j]
	}
	return out
}

// Names returns the names of the touched tables, sorted.
func (t *Touched) Names() []topology.TableName {
	return slices.SortedFunc(maps.Keys(t.Tables), func(a, b topology.TableName) int {
		switch {
		case a == b:
			return 0
		case a.String() < b.String():
			return -1
		default:
			return 1
		}
	})
}

// KeyOf builds a Key from the values of a row's key columns, as a server returns them.
func (t *Table) KeyOf(values [][]byte) Key {
	key := make(Key, len(values))
	for i, v := range values {
		switch {
		case !t.Whole:
			key[i] = string(v)
		case v == nil:
			key[i] = NullValue
		default:
			key[i] = ValueMark + string(v)
		}
	}
	return key
}

// GapBegan returns the commit timestamp of the lost node's first transaction in any of the gaps.
func GapBegan(lost string, gaps []*Touched) (first time.Time, known bool) {
	for _, t := range gaps {
		if span, has := t.Origins[lost]; has && (!known || Time(span.First).Before(first)) {
			first, known = Time(span.First), true
		}
	}
	return first, known
}
