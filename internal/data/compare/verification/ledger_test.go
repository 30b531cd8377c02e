package verification

import (
	"fmt"
	"testing"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/sql/keyset"
	"healer/topology"
)

func row(table string, id int) Row {
	return Row{Table: topology.TableName{Schema: "public", Name: table}, Columns: []string{"id"}, Key: keyset.Key{fmt.Sprint(id)}}
}

// A row is reported once when it is found, and once when it is equal again, by a reading that is newer
// than the one that found it.
func TestLedger(t *testing.T) {
	var said []string
	note := func(what string) func(Difference) {
		return func(d Difference) { said = append(said, what+d.Table.Name+d.Key[0]) }
	}
	expect := func(want ...string) {
		t.Helper()
		if fmt.Sprint(said) != fmt.Sprint(want) {
			t.Errorf("reported %v, want %v", said, want)
		}
		said = nil
	}
	earlier := time.Now().Add(-time.Minute)
	l := NewLedger([]Difference{{Row: row("t", 1), Since: earlier}}, note("found "), note("equal "))
	l.differs(row("t", 1), nil, bykey.Wrote{}, "")
	l.differs(row("t", 2), nil, bykey.Wrote{}, "")
	expect("found t2")
	l.same(row("t", 1).id(), earlier) // an older reading
	expect()
	l.same(row("t", 1).id(), time.Now())
	l.same(row("t", 1).id(), time.Now())
	expect("equal t1")

	l.Learn(Difference{Row: row("u", 1), Since: earlier})
	l.Unlearn(row("u", 1), earlier.Add(-time.Second)) // of an earlier difference
	if rows, _ := l.Rows(); len(rows) != 2 {
		t.Errorf("%d rows differ, want 2", len(rows))
	}
	l.Unlearn(row("u", 1), time.Now())
	expect()
	l.keep(func(name topology.TableName) bool { return name.Name != "t" })
	expect("equal t2")
}

// A row that was equal at first, and was found to differ while another agent still compared it, differs.
func TestEqualBeforeItDiffered(t *testing.T) {
	var one, other *Ledger
	one = NewLedger(nil, func(Difference) {}, func(d Difference) { other.Unlearn(d.Row, d.Equal) })
	other = NewLedger(nil, func(d Difference) { one.Learn(d) }, func(Difference) {})
	other.differs(row("t", 1), nil, bykey.Wrote{}, "")
	read := time.Now()
	other.differs(row("t", 1), nil, bykey.Wrote{}, "")
	one.same(row("t", 1).id(), read)
	if rows, _ := other.Rows(); len(rows) != 1 {
		t.Error("a later difference was forgotten")
	}
	one.Learn(Difference{Row: row("t", 1)})
	one.same(row("t", 1).id(), time.Now())
	if rows, _ := other.Rows(); len(rows) != 0 {
		t.Error("the row is equal again")
	}
}

// More rows than there is room for keep their table from being called equal, until it was compared whole.
func TestLedgerOverflows(t *testing.T) {
	quiet := func(Difference) {}
	l := NewLedger(nil, quiet, quiet)
	for i := range mostDiffering + 5 {
		if room := l.differs(row("t", i), nil, bykey.Wrote{}, ""); room != (i < mostDiffering) {
			t.Fatalf("row %d: room %v", i, room)
		}
	}
	if l.Learn(Difference{Row: row("u", 1)}) || !l.Learn(Difference{Row: row("t", 1)}) {
		t.Error("there is room only for a row that is known")
	}
	l.whole(row("u", 1).Table, time.Now(), nil, false)
	began := time.Now()
	table := row("t", 0).Table
	l.whole(table, began, map[string]bool{row("t", 0).id(): true}, true)
	if rows, more := l.Rows(); len(rows) != mostDiffering || !more {
		t.Errorf("%d rows, more %v, after a comparison that could not list all", len(rows), more)
	}
	l.whole(table, began, map[string]bool{row("t", 0).id(): true}, false)
	if rows, more := l.Rows(); len(rows) != 1 || more {
		t.Errorf("%d rows, more %v, want the one that still differs", len(rows), more)
	}
}

// Earlier versions have stored keys as they are cast to text. A scan that finds the row under its present key must not
// report the stored one as repaired.
func TestStoredKeyOfEarlierVersion(t *testing.T) {
	table, columns := topology.TableName{Schema: "public", Name: "t"}, []string{"on", "host", "code"}
	stored := Difference{Row: Row{Table: table, Columns: columns, Key: keyset.Key{"true", "10.0.0.1/32", "a"}}}
	equal := 0
	w := NewWhole(WholeOptions{Ledger: NewLedger([]Difference{stored}, func(Difference) {}, func(Difference) { equal++ })})
	w.recordResults(table, rowsync.Table{Key: columns, Differing: 1, Listed: 1}, []rowsync.Difference{{Key: keyset.Key{"t", "10.0.0.1", "a  "}}}, time.Now())
	if equal != 0 {
		t.Fatal("a row that still differs was reported as repaired")
	}
	w.recordResults(table, rowsync.Table{Key: columns}, nil, time.Now())
	if rows, _ := w.o.Ledger.Rows(); equal != 2 || len(rows) != 0 {
		t.Errorf("after the repair, %d keys were reported as equal and %d are left; want both and none", equal, len(rows))
	}
}
