package sidebyside

import (
	"errors"
	"strings"
	"testing"

	"healer/internal/data/repair/integrity"
	"healer/topology"
)

func TestWhatIsShown(t *testing.T) {
	t.Parallel()
	columns := []string{"id", "same", "v"}
	row := func(v []byte) found {
		return found{columns: columns, values: integrity.RowOf(columns, [][]byte{[]byte("1"), []byte("s"), v})}
	}
	long := strings.Repeat("é", 200)
	for name, c := range map[string]struct {
		a, b found
		only []string
		want string
	}{
		"NULL and its text":  {a: row(nil), b: row([]byte("NULL")), want: "\n  v  n1: NULL\n     n2: 'NULL'"},
		"NULL and no text":   {a: row([]byte{}), b: row(nil), want: "\n  v  n1: ''\n     n2: NULL"},
		"control characters": {a: row([]byte("a\nb")), b: row([]byte("\x1b[2J'")), want: "\n  v  n1: 'a\\nb'\n     n2: '\\u001b[2J'''"},
		"a late difference": {
			a: row([]byte(long + "x" + long)), b: row([]byte(long)),
			want: "\n  v  n1: '..." + long[:20] + "x" + long[:78] + "...'\n     n2: '..." + long[:20] + "'",
		},
		"a missing row": {
			a: found{columns: columns}, b: row([]byte(long)),
			want: "\n  same  n1: no row\n        n2: 's'\n  v     n1: no row\n        n2: '" + long[:100] + "...'",
		},
		"a local column": {a: row([]byte("a")), b: row([]byte("b")), only: columns[:2], want: " no column outside the key differs now"},
		"not readable":   {a: row(nil), b: found{err: errors.New("denied")}, want: " denied"},
	} {
		q := Request{
			Table: topology.TableName{Schema: "public", Name: "t"}, KeyColumns: columns[:1], Columns: c.only,
			Rows: []Row{{Node: "n1", Key: []string{"1"}}, {Node: "n2", Key: []string{"1"}}},
		}
		var got strings.Builder
		Write(&got, []Comparison{compare(q, []found{c.a, c.b})})
		if want := "\npublic.t (id)=(1):" + c.want + "\n"; got.String() != want {
			t.Errorf("%s: got %swant %s", name, &got, want)
		}
	}
}
