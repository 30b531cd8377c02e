package verification

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Row identifies a row by its key. In a table without a key, Key is the row itself, and Columns is empty.
type Row struct {
	Table   topology.TableName `json:"table"`
	Columns []string           `json:"columns"`
	Key     keyset.Key         `json:"key"`
}

func (r Row) id() string { return r.Table.String() + " " + r.Key.ID() }

// likeness returns a string that is the same for all spellings of the row's key, such as one that an earlier release has
// stored. A row is not reported as equal while a row with the same likeness differs.
func (r Row) likeness() string { return r.Table.String() + " " + schema.AnySpelling(r.Key).ID() }

// Difference is a row that is not the same on all nodes.
type Difference struct {
	Row
	// Since is when it was found.
	Since time.Time `json:"since"`
	// Cause is the likely cause, if something shows one.
	Cause string `json:"cause,omitempty"`
	// Undecided is why agents that repair rows leave this one to an operator.
	Undecided string `json:"undecided,omitempty"`
	// Versions holds the row as it was on each node at that time. It does not survive a restart.
	Versions []bykey.RowVersion `json:"-"`
	// Equal is when the row was found equal again: the reading that showed it started after this time.
	Equal time.Time `json:"-"`
	// Mended is set if it was repaired before it was reported.
	Mended bool `json:"-"`
	// seen is when it was last found to differ.
	seen time.Time
}

// mostDiffering limits the number of differing rows that are tracked individually.
const mostDiffering = 1000

// ManyDiffer is the reason for a full comparison of a table that has more differing rows than a Ledger tracks individually.
const ManyDiffer = "many of its rows differ"

// Ledger tracks the rows that differ, whichever agent found them. It reports through callbacks when this agent finds a new
// one, or finds one equal again. It is safe for concurrent use.
type Ledger struct {
	// Clean, if set before the first use, is called when no row of a table is known to differ any more. whole is true if the
	// whole table was just compared.
	Clean func(table topology.TableName, whole bool)
	made  time.Time

	found, equal func(Difference)

	mu   sync.Mutex
	rows map[string]Difference
	// more holds the tables that have further differing rows, which are not tracked individually.
	more map[topology.TableName]bool
}

// NewLedger returns a Ledger with these rows, which an earlier process has reported.
func NewLedger(known []Difference, found, equal func(Difference)) *Ledger {
	l := &Ledger{made: time.Now(), found: found, equal: equal, rows: map[string]Difference{}, more: map[topology.TableName]bool{}}
	for _, d := range known {
		l.rows[d.id()] = d
	}
	return l
}

// Rows are the rows that differ, in the order in which they were found. more is true if further ones do.
func (l *Ledger) Rows() (rows []Difference, more bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedFunc(maps.Values(l.rows), func(a, b Difference) int {
		return cmp.Or(a.Since.Compare(b.Since), strings.Compare(a.id(), b.id()))
	}), len(l.more) > 0
}

// Learn records a row that another agent has found to differ. It returns false if there is no room, in which case the whole
// table has to be compared.
func (l *Ledger) Learn(d Difference) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.rows[d.id()]; known {
		return true
	}
	if len(l.rows) >= mostDiffering {
		l.more[d.Table] = true
		return false
	}
	d.seen = d.Since
	l.rows[d.id()] = d
	return true
}

// Unlearn removes a row that another agent found equal at the given time.
func (l *Ledger) Unlearn(r Row, at time.Time) {
	l.mu.Lock()
	d, known := l.rows[r.id()]
	known = known && d.seen.Before(at)
	if known {
		delete(l.rows, r.id())
	}
	l.mu.Unlock()
	if known && at.After(l.made) { // a starting agent receives all old events again
		l.noteClean(r.Table, false)
	}
}

// differs notes that a row was found to differ. It returns false if there is no room for it.
func (l *Ledger) differs(row Row, versions []bykey.RowVersion, how bykey.Wrote, undecided string) bool {
	l.mu.Lock()
	now := time.Now().UTC()
	d, known := l.rows[row.id()]
	if !known {
		d = Difference{Row: row, Since: now, Versions: versions, Cause: cause(how, versions)}
	}
	d.seen, d.Undecided = now, undecided
	full := !known && len(l.rows) >= mostDiffering
	if full {
		l.more[row.Table] = true
	} else {
		l.rows[row.id()] = d
	}
	l.mu.Unlock()
	if !known && !full {
		l.found(d)
	}
	return !full
}

// repaired reports a row that was found to differ at the given time and has been repaired. It ignores a row that is already in
// the ledger, which same will report.
func (l *Ledger) repaired(row Row, versions []bykey.RowVersion, how bykey.Wrote, found time.Time) {
	l.mu.Lock()
	_, known := l.rows[row.id()]
	l.mu.Unlock()
	if known {
		return
	}
	d := Difference{Row: row, Since: found.UTC(), Versions: versions, Cause: cause(how, versions), Mended: true}
	l.found(d)
	d.Equal = time.Now()
	l.equal(d)
}

// same records that a row was equal in a comparison that started no earlier than read.
func (l *Ledger) same(id string, read time.Time) {
	l.mu.Lock()
	d, known := l.rows[id]
	known = known && !d.seen.After(read)
	if known {
		delete(l.rows, id)
	}
	l.mu.Unlock()
	if known {
		d.Equal = read
		l.equal(d)
		l.noteClean(d.Table, false)
	}
}

func (l *Ledger) noteClean(table topology.TableName, whole bool) {
	if l.Clean != nil && !l.has(table) {
		l.Clean(table, whole)
	}
}

// has reports whether rows of the table differ.
func (l *Ledger) has(table topology.TableName) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range l.rows {
		if d.Table == table {
			return true
		}
	}
	return l.more[table]
}

// whole records the result of comparing a whole table, starting at began. Only the rows in differing, given by their likeness,
// differ; if more is set, further ones may.
func (l *Ledger) whole(table topology.TableName, began time.Time, differing map[string]bool, more bool) {
	l.mu.Lock()
	delete(l.more, table)
	if more {
		l.more[table] = true
	}
	l.mu.Unlock()
	if more {
		return // a row that is not listed may still differ
	}
	rows, _ := l.Rows()
	for _, d := range rows {
		if d.Table == table && !differing[d.likeness()] {
			l.same(d.id(), began)
		}
	}
	l.noteClean(table, true)
}

// keep forgets the rows of tables that are not replicated any more.
func (l *Ledger) keep(replicated func(topology.TableName) bool) {
	l.mu.Lock()
	maps.DeleteFunc(l.more, func(t topology.TableName, _ bool) bool { return !replicated(t) })
	l.mu.Unlock()
	rows, _ := l.Rows()
	for _, d := range rows {
		if !replicated(d.Table) {
			l.same(d.id(), time.Now())
		}
	}
}
