package replay

import (
	"context"
	"errors"
	"testing"
)

// TestUpdateWaitsForItsRow has n2 insert a row, and n1 update it, while n3 hears from neither.
func TestUpdateWaitsForItsRow(t *testing.T) {
	t.Parallel()
	const rows = `select coalesce(string_agg(id || '=' || n, ' ' order by id), '') from t`
	l := newLab(t, []string{`create table t (id int primary key, n int)`}, `insert into t values (1, 0), (2, 0)`)
	l.Mesh.Link("n2", "n3").Cut()
	l.Exec("n2", `update t set n = 1 where id = 1; insert into t values (3, 0)`)
	l.CaughtUp("n1", "n2")
	l.Exec("n1", `insert into t values (4, 0); update t set n = 4 where id = 4`)
	l.Exec("n1", `update t set n = 2 where id = 2`)
	l.Exec("n1", `update t set n = 5 where id = 1; update t set n = 3 where id = 3`)
	l.Exec("n3", `set session_replication_role = replica; delete from t where id = 2`)
	l.lose()

	var seen []string
	gap := l.gap()
	gap.CatchUp = func(ctx context.Context) error {
		seen = append(seen, l.Text("n3", rows))
		if len(seen) == 1 {
			return errors.New("the link is down") // and the deleted row never comes
		}
		l.Must(l.Mesh.Link("n2", "n3").Heal())
		<-ctx.Done() // as if the link's next transaction needed the gap
		return ctx.Err()
	}
	report, touched, err := l.replayGap("n3", gap)
	l.Must(err)
	l.Must(touched.Close())
	if len(seen) != 2 || seen[0] != "1=0 4=4" || seen[1] != seen[0] {
		t.Errorf("while it waited, readers saw %q", seen)
	}
	if got := l.Text("n3", rows); got != "1=5 3=3 4=4" || report.Conflicts.Total() != 1 {
		t.Errorf("n3 has %s, after the conflicts %+v", got, report.Conflicts.Counts)
	}
}
