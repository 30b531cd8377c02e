package evidence

import (
	"strings"
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
)

// Beyond its limit a History forgets the rows that were written longest ago, and says from when on it is complete.
func TestOldColumnsAreForgotten(t *testing.T) {
	t.Parallel()
	const rows, size = 100, 1000
	r := &reader{History: &History{mostBytes: 20 * size, tables: map[uint32]*tableHistory{}}, node: Node{Name: "n1"}}
	table := r.table(1)
	table.columns = &columnHistory{rows: map[uint64]*conflict.ColumnLog{}}
	table.binding = &keyed{Binding: &wal.Binding{Rel: &wal.Relation{Columns: []wal.RelColumn{{Name: "v"}}}}}
	old, now := wal.Tuple{{Kind: wal.DatumNull}}, wal.Tuple{{Kind: wal.DatumText, Text: []byte(strings.Repeat("x", size))}}
	for row := range rows {
		r.tx = change{at: int64(row) + 1, author: r.author("n1")}
		r.recordColumns(table, uint64(row), old, now)
		if r.bytes > r.mostBytes { //nolint:gosec // not negative
			t.Fatalf("%d bytes are kept after %d rows", r.bytes, row+1)
		}
	}
	kept := 0
	for row := range rows {
		var v conflict.Version
		table.columns.addTo(uint64(row), &v) //nolint:gosec // not negative
		has, due := v.Columns.Size() > size, int64(row)+1 >= v.ColumnsSince
		if has != due {
			t.Errorf("row %d is kept: %t, although the log is complete from %d on", row, has, v.ColumnsSince)
		}
		if has {
			kept += v.Columns.Size()
		}
	}
	if kept == 0 || kept != r.bytes {
		t.Errorf("%d bytes are kept, and %d counted", kept, r.bytes)
	}
}

// n2 has inserted a row, and n1 has got it from a repair. Then n1 changes column a, and n2 column b.
func TestAChangeOverARepairFollowsTheInsert(t *testing.T) {
	t.Parallel()
	inserted, crossing := keyset.Stamp{At: 10, Author: "n2"}, keyset.Stamp{At: 40, Author: "n2"}
	row := func(a, b string) wal.Tuple {
		return wal.Tuple{{Kind: wal.DatumText, Text: []byte(a)}, {Kind: wal.DatumText, Text: []byte(b)}}
	}
	for _, c := range []struct {
		repair          keyset.Stamp
		follows, merged bool
	}{
		{inserted, false, true},
		{inserted, true, true},
		{keyset.Stamp{At: 20, Author: "n3"}, true, true}, // n3 has updated the row before
		{keyset.Stamp{At: 5, Author: "n3"}, true, false}, // that was another row with the key
	} {
		r := &reader{History: &History{mostBytes: mostColumnBytes, tables: map[uint32]*tableHistory{}}, node: Node{Name: "n1"}}
		table := r.table(1)
		table.columns = &columnHistory{rows: map[uint64]*conflict.ColumnLog{}}
		table.binding = &keyed{Binding: &wal.Binding{Rel: &wal.Relation{Columns: []wal.RelColumn{{Name: "a"}, {Name: "b"}}}}}
		r.tx, r.repair, r.follows = change{at: c.repair.At, author: r.author(c.repair.Author)}, true, c.follows
		r.recordColumns(table, 1, nil, row("-", "-"))
		r.tx, r.repair, r.follows = change{at: 30, author: r.author("n1")}, false, false
		r.recordColumns(table, 1, row("-", "-"), row("n1", "-"))

		n1 := conflict.Version{Present: true, Stamp: crossing, LogSince: 1}
		n2 := n1
		table.columns.addTo(1, &n1)
		n2.Columns = &conflict.ColumnLog{}
		n2.Columns.Replaced(inserted)
		n2.Columns.Updated(crossing, []conflict.ColumnValue{{Column: "b", Value: []byte("n2")}})
		last := [][]byte{[]byte("-"), []byte("n2")}
		got, merged := conflict.LastUpdateWins.MergeColumns(
			conflict.Situation{Names: []string{"n1", "n2"}, Versions: []conflict.Version{n1, n2}, Touch: &keyset.Row{}},
			conflict.Columns{Names: []string{"a", "b"}, Altered: []int64{0, 0}, Values: [][][]byte{last, last}},
		)
		if merged != c.merged || merged && (string(got.Values[0]) != "n1" || string(got.Values[1]) != "n2") {
			t.Errorf("%+v: merged is %t: %q", c, merged, got.Values)
		}
	}
}
