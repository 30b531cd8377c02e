package member

import (
	"strings"
	"testing"

	"healer/postgres/engine"
	"healer/topology"
)

// If survivors do not send the same of a table, the table and the differences are named.
func TestSentOtherwise(t *testing.T) {
	t.Parallel()
	table := func(name, filter string, columns ...string) engine.Replica {
		return engine.Replica{TableName: topology.TableName{Schema: "public", Name: name}, Filter: filter, Columns: columns}
	}
	same := []engine.Replica{table("a", ""), table("b", "(v > 1)"), table("c", "", "id", "v")}
	if said := differences("n2", "n3", same, same); len(said) > 0 {
		t.Errorf("the same differs: %v", said)
	}
	got := strings.Join(differences("n2", "n3", append(same, table("d", "")), []engine.Replica{
		table("a", "(v > 2)"), table("b", ""), table("c", ""), table("e", ""),
	}), "\n")
	want := `public.a: n2 sends all rows, n3 sends rows WHERE (v > 2)
public.b: n2 sends rows WHERE (v > 1), n3 sends all rows
public.c: n2 sends columns id, v, n3 sends all columns
public.d is published only by n2
public.e is published only by n3`
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
