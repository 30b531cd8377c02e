package replay

import (
	"context"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// TestUnchangedValuesMeetAnOldRow: UPDATEs do not send the large value that they did not
// change, and the laggard has an old one. So the rows differ although commit timestamp
// and author are the same. The source's row has to win, whatever the contents, because
// the lost node has the same, and no repair reaches that one. Each case has enough rows
// for both orders of the contents.
func TestUnchangedValuesMeetAnOldRow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const rows = 12
	each := ` from generate_series(1, ` + strconv.Itoa(rows) + `) i`
	l := newLab(t, []string{
		`create table t (id text primary key, v text, doc text)`,
		`alter table t alter doc set storage external`,
	}, `insert into t select 'old ' || i, 'seed', repeat(md5('seed' || i), 100)`+each)
	wide := func(by string) string { return `repeat(md5('` + by + `' || id), 100)` }

	l.Exec("n1", `insert into t select c || i, 'n1', repeat(md5('n1' || i), 100)`+each+`, unnest('{"new ", "laggard "}'::text[]) c`)
	l.Exec("n1", `update t set v = 'n1', doc = `+wide("n1")+` where id like 'old %'`)
	l.CaughtUp("n1", "n2")
	// n3 has the row, and keeps its value from before the gap.
	l.Exec("n2", `update t set v = 'n2' where id like 'old %'`)
	l.CaughtUp("n2", "n3")
	l.lose()
	// n3 has no such row yet: it skips this value, but not the later changes.
	l.Exec("n2", `update t set v = 'n2', doc = `+wide("n2")+` where id ~ '^(new|laggard) '`)
	l.CaughtUp("n2", "n3")
	_, touched, err := l.replay()
	l.Must(err)
	l.Exec("n2", `update t set v = 'n2 again' where id like 'new %'`)

	// The lost node is back, and the laggard writes before the rows are compared.
	l.Must(l.Mesh.Node("n1").Start(l.Context()))
	l.eventually("n1 has what n2 wrote", func() bool {
		return l.Text("n1", `select count(*)::text from t where v = 'n2 again'`) == strconv.Itoa(rows)
	})
	l.Exec("n3", `update t set v = 'n3' where id like 'laggard %'`)
	l.CaughtUp("n2", "n3")
	if a, b := l.stamps("n2"), l.stamps("n3"); a != b {
		t.Fatalf("only the value should differ:\nn2:\n%s\nn3:\n%s", head(a), head(b))
	}

	// Without the logs of the gap the author's row wins, unless it is known which node
	// had the gap.
	l.winners("n3")
	l.winners("n2", bykey.Deletion{Holder: "n2", Author: "n1"})
	report, err := l.verify(touched)
	l.Must(err)
	if want := int64(3 * rows); report.Differing != want || report.Repaired != want {
		t.Errorf("%d rows differed and %d were repaired, want %d of each", report.Differing, report.Repaired, want)
	}
	l.same("t")
	l.Must(l.Mesh.Heal())
	for _, n := range []string{"n2", "n3"} {
		l.Exec(n, `alter subscription sub_`+n+`_from_n1 enable`)
	}
	l.CaughtUp()
	if diff := cmp.Diff(l.dump("n2", "t"), l.dump("n1", "t")); diff != "" {
		t.Errorf("n1 differs when it is back (-n2 +n1):\n%s", head(diff))
	}
}

// stamps returns the table t without its large values, each row with its commit
// timestamp.
func (l *lab) stamps(node string) string { return l.dump(node, "t (t.id, t.v)") }

// winners expects that in a comparison the rows of that node win, although n3 has written
// them.
func (l *lab) winners(want string, deleted ...bykey.Deletion) {
	l.Helper()
	set := bykey.RowSet{Table: topology.TableName{Schema: "public", Name: "t"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"laggard 1"}, {"laggard 2"}}, Deleted: deleted}
	got, err := bykey.CompareRows(l.Context(), l.peers(), set, func(context.Context) error { return nil }, bykey.Policy{ReportOnly: true})
	l.Must(err)
	for _, d := range got {
		if d.Winner != want || d.Author != "n3" {
			l.Errorf("%v would be %s's, written by %s, want %s's, by n3", d.Key, d.Winner, d.Author, want)
		}
	}
	if len(got) != len(set.Keys) {
		l.Errorf("%d rows differ, want %d", len(got), len(set.Keys))
	}
}
