package apply

import (
	"fmt"
	"hash/maphash"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"healer/internal/data/server/wal"
)

// TestRunsDoWhatTheirChangesDo applies transactions with changes of few rows run by run,
// as a server would: it refuses a second row with the same key, a missing row, and a row
// that one statement changes twice.
func TestRunsDoWhatTheirChangesDo(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		shapes := map[string]*shape{}
		for id := uint32(1); id <= 2; id++ {
			b := &Table{Binding: &wal.Binding{Rel: &wal.Relation{ID: id}, KeyAt: []int{0}}, anyOrder: rapid.Bool().Draw(t, "free")}
			for _, kind := range []wal.MsgKind{wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete} {
				s := &shape{kind: kind, b: b, params: []Param{{At: 0}, {At: 1}}}
				if kind == wal.MsgDelete {
					s.params = []Param{{Old: true, At: 0}}
				}
				shapes[fmt.Sprint(id, string(kind))] = s
			}
		}
		set := runs{seed: maphash.MakeSeed()}
		for range 2 { // the second transaction reuses the buffers of the first
			set.reset()
			want := map[string]string{}
			for n := range rapid.IntRange(0, 200).Draw(t, "changes") {
				key := fmt.Sprint(rapid.IntRange(0, rapid.SampledFrom([]int{3, 90}).Draw(t, "keys")).Draw(t, "key"))
				table := fmt.Sprint(rapid.IntRange(1, 2).Draw(t, "table"))
				row := wal.Tuple{{Kind: wal.DatumText, Text: []byte(key)}, {Kind: wal.DatumText, Text: fmt.Append(nil, n)}}
				c := &Change{Kind: wal.MsgInsert, New: row}
				if _, ok := want[table+" "+key]; ok {
					c.Kind = wal.MsgUpdate
					if rapid.Bool().Draw(t, "delete") {
						c = &Change{Kind: wal.MsgDelete, Old: row[:1]}
					}
				}
				s := shapes[table+string(c.Kind)]
				c.Table = s.b
				set.add(c, s)
				want[table+" "+key] = fmt.Sprint(n)
				if c.Kind == wal.MsgDelete {
					delete(want, table+" "+key)
				}
			}
			if diff := cmp.Diff(want, perform(t, &set)); diff != "" {
				t.Fatalf("the runs do something else (-changes +runs):\n%s", diff)
			}
		}
	})
}

// perform applies the runs to empty tables.
func perform(t *rapid.T, set *runs) map[string]string {
	have := map[string]string{}
	for _, r := range set.runs {
		values := strings.Split(strings.ReplaceAll(string(r.values), `"`, ""), ",")
		if len(values) != r.count*len(r.shape.params) {
			t.Fatalf("%d values of %d changes", len(values), r.count)
		}
		changed := map[string]bool{}
		for ; len(values) > 0; values = values[len(r.shape.params):] {
			row := fmt.Sprint(r.shape.b.Rel.ID, values[0])
			row = row[:1] + " " + row[1:]
			if _, ok := have[row]; ok == (r.shape.kind == wal.MsgInsert) || changed[row] {
				t.Fatalf("a run of %c changes row %s (there: %v, changed already: %v)", r.shape.kind, row, ok, changed[row])
			}
			changed[row] = true
			if r.shape.kind == wal.MsgDelete {
				delete(have, row)
				continue
			}
			have[row] = values[1]
		}
	}
	return have
}

// TestRunsOfAFewRows has a transaction whose changes alternate.
func TestRunsOfAFewRows(t *testing.T) {
	b := &Table{Binding: &wal.Binding{Rel: &wal.Relation{ID: 1}, KeyAt: []int{0}}, anyOrder: true}
	insert := &shape{kind: wal.MsgInsert, b: b, params: []Param{{At: 0}}}
	remove := &shape{kind: wal.MsgDelete, b: b, params: []Param{{Old: true, At: 0}}}
	set := runs{seed: maphash.MakeSeed()}
	for i := range 10 {
		row := wal.Tuple{{Kind: wal.DatumText, Text: fmt.Append(nil, i)}}
		set.add(&Change{Kind: wal.MsgInsert, Table: b, New: row}, insert)
		set.add(&Change{Kind: wal.MsgDelete, Table: b, Old: wal.Tuple{{Kind: wal.DatumText, Text: fmt.Append(nil, 100+i)}}}, remove)
	}
	if len(set.runs) != 2 || set.runs[0].count != 10 || set.runs[1].count != 10 {
		t.Errorf("changes of different rows became %d runs", len(set.runs))
	}
	b.anyOrder = false
	set.reset()
	for i := range 10 {
		row := wal.Tuple{{Kind: wal.DatumText, Text: fmt.Append(nil, i)}}
		set.add(&Change{Kind: wal.MsgInsert, Table: b, New: row}, insert)
		set.add(&Change{Kind: wal.MsgDelete, Table: b, Old: wal.Tuple{{Kind: wal.DatumText, Text: fmt.Append(nil, 100+i)}}}, remove)
	}
	if len(set.runs) != 20 {
		t.Errorf("with another unique index the order is not kept: %d runs", len(set.runs))
	}
}

// TestCopyRowsMatchArrayElements parses rows in COPY's text format as PostgreSQL's manual
// describes it, and expects the values of the array.
func TestCopyRowsMatchArrayElements(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		width := rapid.IntRange(1, 4).Draw(t, "width")
		value := rapid.SliceOfN(rapid.SampledFrom([]byte("aN,\"\\{}\t\n\r\b.\x80 ")), 0, 6)
		var want [][]string
		var elements []byte
		for range rapid.IntRange(1, 20).Draw(t, "rows") {
			row := make([]string, width)
			for i := range row {
				d := wal.Datum{Kind: wal.DatumNull}
				row[i] = "NULL"
				if rapid.Bool().Draw(t, "value") {
					d = wal.Datum{Kind: wal.DatumText, Text: value.Draw(t, "text")}
					row[i] = fmt.Sprintf("%q", d.Text)
				}
				if len(elements) > 0 {
					elements = append(elements, ',')
				}
				elements = AppendElement(elements, d)
			}
			want = append(want, row)
		}
		most := rapid.IntRange(1, len(want)).Draw(t, "most")
		var got [][]string
		for rest := elements; len(rest) > 0; {
			var text []byte
			text, rest = appendCopy(nil, rest, width, most)
			rows := strings.SplitAfter(string(text), "\n")
			rows = rows[:len(rows)-1]
			if len(rows) > most {
				t.Fatalf("%d rows, at most %d were asked for", len(rows), most)
			}
			for _, row := range rows {
				got = append(got, readCopy(strings.TrimSuffix(row, "\n")))
			}
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("(-elements +rows):\n%s", diff)
		}
	})
}

// readCopy reads a row.
func readCopy(row string) (values []string) {
	for _, field := range strings.Split(row, "\t") {
		if field == `\N` {
			values = append(values, "NULL")
			continue
		}
		plain := strings.NewReplacer(`\\`, `\`, `\t`, "\t", `\n`, "\n", `\r`, "\r").Replace(field)
		values = append(values, fmt.Sprintf("%q", plain))
	}
	return values
}
