package mark

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"healer/topology"
)

// However many rows there are, and whatever their keys, each name is short enough for PostgreSQL, and
// together they name all rows, or the whole table.
func TestOwedRowsRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		columns := rapid.SliceOfN(rapid.StringMatching(`[a-zA-Z:" ]{1,20}`), 1, 3).Draw(t, "columns")
		value := rapid.OneOf(rapid.String(), rapid.StringMatching(`[0-9a-f]{32}`), rapid.StringN(400, 800, -1))
		keys := rapid.SliceOfN(rapid.SliceOfN(value, len(columns), len(columns)), 1, 40).Draw(t, "keys")
		want := Rows{Table: topology.TableName{Schema: "my schema", Name: `t:"1"`}, Columns: columns, Keys: keys}
		named := map[string]bool{}
		for _, name := range OwedRows("app:x", "n3", "n1", want) {
			if len(name) > maxNameLength || !strings.HasPrefix(name, OwedRowsOf("app:x", "n3", "n1")) {
				t.Fatalf("%d bytes: %q", len(name), name)
			}
			o, ok := ParseOwed("app:x", name)
			rows, known := RowsOf(o)
			if !ok || !known || o.Node != "n3" || o.Origin != "n1" || o.Mark != name || rows.Table != want.Table {
				t.Fatalf("%q: %v %v %+v %+v", name, ok, known, o, rows)
			}
			if rows.Keys == nil {
				return // the whole table
			}
			for _, k := range rows.Keys {
				named[fmt.Sprintf("%q", k)] = true
			}
		}
		for _, k := range keys {
			// JSON has no invalid UTF-8, and neither has PostgreSQL's text.
			if !named[fmt.Sprintf("%q", k)] {
				t.Fatalf("%q is not named", k)
			}
		}
	})
}

// A key that no name can have is not altered: the whole table is owed.
func TestOwedRowsOfNoEncoding(t *testing.T) {
	names := OwedRows("app", "n3", "n1", Rows{Table: topology.TableName{Name: "t"}, Columns: []string{"a"}, Keys: [][]string{{"1"}, {"\xff"}}})
	o, _ := ParseOwed("app", names[0])
	if rows, known := RowsOf(o); len(names) != 1 || !known || rows.Table.Name != "t" || rows.Keys != nil {
		t.Errorf("%q: %+v %v", names, rows, known)
	}
}

// What a mark names in a way that this version does not know are all rows, and so is what one without
// rows means.
func TestUnknownRowsAreAllRows(t *testing.T) {
	for _, name := range []string{
		"healer:owed:app:n3:n1",
		"healer:owed:app:n3:n1=later*",
		"healer:owed:app:n3:n1=" + base64.RawURLEncoding.EncodeToString([]byte("later")),
		newPacker(OwedRowsOf("app", "n3", "n1")).name(Rows{Table: topology.TableName{Name: "t"}, Columns: []string{"a"}, Keys: [][]string{{"1", "2"}}}),
	} {
		o, ok := ParseOwed("app", name)
		want := topology.Owed{Node: "n3", Origin: "n1", Mark: name, Rows: o.Rows}
		if !ok || !cmp.Equal(o, want) {
			t.Errorf("%q: %v %s", name, ok, cmp.Diff(want, o))
		}
		if rows, known := RowsOf(o); known {
			t.Errorf("%q: %+v", name, rows)
		}
	}
}
