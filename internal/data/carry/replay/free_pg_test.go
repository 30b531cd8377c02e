package replay

import (
	"context"
	"slices"
	"testing"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/unique/unblock"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// TestFreeRemovesBlockingRows: the source deletes a row of the gap and inserts it again.
// The laggard gets the DELETE while it lacks the row, and the INSERT after the gap has
// given it the row.
func TestFreeRemovesBlockingRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v text)`}, `insert into t values (0, 'old')`)
	l.Exec("n1", `insert into t values (1, 'n1'), (2, 'n1'), (3, 'n1'), (4, 'n1')`)
	l.Exec("n1", `update t set v = 'n1' where id = 0`)
	l.lose()
	l.Exec("n2", `delete from t where id in (1, 2)`)
	l.CaughtUp("n2", "n3")
	gap := l.gap()
	settle := gap.Settle
	gap.Settle = func(ctx context.Context) (topology.LSN, error) {
		l.Exec("n2", `insert into t values (1, 'n2')`)
		l.Exec("n2", `update t set v = 'n2' where id = 3`)
		return settle(ctx)
	}
	freed := map[string]int{}
	gap.Free = l.freeing(freed)
	_, touched, err := l.replayGap("n3", gap)
	l.Must(err)
	if n := freed["n3"]; n != 2 && n != 3 || len(freed) > 1 { // 3 is removed unless its UPDATE came first
		t.Errorf("%v rows were removed, want those that n2 has deleted or inserted again", freed)
	}
	if len(l.removing) != freed["n3"] || !slices.Contains(l.removing, "t[id] [1]") {
		t.Errorf("%v were announced, want the %d that were removed", l.removing, freed["n3"])
	}
	_, err = l.verify(touched)
	l.Must(err)
	const all = `select string_agg(id || v, ' ' order by id) from t`
	if got, want := l.Text("n3", all), "0n1 1n2 3n2 4n1"; got != want || l.Text("n2", all) != want {
		t.Errorf("n3 has %s, n2 %s, want %s", got, l.Text("n2", all), want)
	}
	l.CaughtUp("n2", "n3")
}

// freeing returns a Gap.Free for all survivors, which counts in freed.
func (l *lab) freeing(freed map[string]int, more ...*keyset.Touched) func(context.Context, *keyset.Touched) {
	failed, peers := map[string]string{}, l.peers()
	return func(ctx context.Context, touched *keyset.Touched) {
		var failing []string
		for _, p := range peers {
			got, err := db.Query(ctx, p.Conn, `select sum(apply_error_count)::text from pg_stat_subscription_stats`)
			if ctx.Err() != nil {
				return // the wait is over
			}
			if err != nil {
				l.Error(err)
				return
			}
			now := string(got[0][0])
			if now != failed[p.Node] {
				failing = append(failing, p.Node)
			}
			failed[p.Node] = now
		}
		for _, t := range append(more, touched) {
			tried, err := unblock.Free(ctx, peers, failing, t, "n1", l.conflicts)
			if err != nil && ctx.Err() == nil {
				l.Error(err)
			}
			for node, n := range tried {
				freed[node] += n
			}
		}
	}
}

// TestFreeOtherLaggard: n3 has its gap while n4 still gets its own. Now n2 inserts rows
// that it had deleted, one with the same contents, and gives the unique value of a
// deleted row to another one. The workers of n3 fail at each, and n4 waits for them.
func TestFreeOtherLaggard(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, 4, []string{`create table t (id int primary key, u int unique, v text)`}, `insert into t values (0, 0, 'old')`)
	l.Exec("n1", `insert into t select i, i, 'n1' from generate_series(1, 6) i`)
	l.lose()
	l.Exec("n2", `delete from t where id in (1, 2, 4)`)
	l.Exec("n2", `update t set u = -5 where id = 5`)
	l.CaughtUp("n2", "n3", "n4")
	_, first, err := l.replayTo("n3")
	l.Must(err)

	gap := l.gap()
	settle := gap.Settle
	gap.Settle = func(ctx context.Context) (topology.LSN, error) {
		for _, sql := range []string{
			`insert into t values (1, 1, 'n2')`, `insert into t values (2, 2, 'n1')`,
			`insert into t values (7, 4, 'n2')`, `insert into t values (8, 5, 'n2')`,
		} {
			l.Exec("n2", sql)
		}
		return settle(ctx)
	}
	freed := map[string]int{}
	gap.Free = l.freeing(freed, first)
	_, second, err := l.replayGap("n4", gap)
	l.Must(err)
	if freed["n3"] < 4 || freed["n2"] > 0 {
		t.Errorf("%v rows were removed, want 1, 2, 4 and 5 of n3, and none of n2", freed)
	}
	_, err = l.verify(first, second)
	l.Must(err)
	const all = `select string_agg(id || '/' || u || v, ' ' order by id) from t`
	for _, n := range l.survivors() {
		if got, want := l.Text(n, all), "0/0old 1/1n2 2/2n1 3/3n1 5/-5n1 6/6n1 7/4n2 8/5n2"; got != want {
			t.Errorf("%s has %s, want %s", n, got, want)
		}
	}
	l.CaughtUp("n2", "n3", "n4")
	l.same("t")
}

// TestRowsOfAFencedPeer: the laggard is back, but the source is fenced off from it. A row
// that the laggard has written meanwhile comes over its stream, which would fail if the
// row were there already. Other nodes' writes are repaired at once. It may have deleted what it lacks, unless
// that was removed there to unblock its apply worker.
func TestRowsOfAFencedPeer(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v text)`}, `insert into t values (0, 'old')`)
	l.Exec("n1", `insert into t values (1, 'n1'), (2, 'n1'), (3, 'n1'), (4, 'n1'), (5, 'n1'), (6, 'n1')`)
	l.lose()
	l.Exec("n2", `delete from t where id in (2, 3)`)
	l.Exec("n2", `update t set v = 'n2' where id in (4, 5, 6)`)
	l.CaughtUp("n2", "n3")
	l.Exec("n2", `alter subscription sub_n2_from_n3 disable`)
	l.Exec("n3", `insert into t values (2, 'n3')`)
	gap := l.gap()
	gap.Settle = func(context.Context) (topology.LSN, error) { return l.flushed("n2"), nil }
	_, touched, err := l.replayGap("n3", gap)
	l.Must(err)

	l.Exec("n3", `delete from t where id = 5`)
	l.plant("n3", "n1", l.committedAt("n3", "6"), `delete from t where id = 6`)
	taken := unblock.Taken("n3", bykey.RowSet{Table: topology.TableName{Schema: "public", Name: "t"}, KeyColumns: []string{"id"}, Keys: []keyset.Key{{"6"}}})

	peers := l.peers()
	peers[0].Apart = true // n3
	standing := func(context.Context) error { return nil }
	report, err := bykey.Verify(l.Context(), peers, []*keyset.Touched{touched, taken}, standing, bykey.Policy{})
	l.Must(err)
	if report.Differing != 3 || report.Repaired != 3 {
		t.Errorf("%+v: want that 3, 4 and 6 are repaired, and nothing else", report)
	}
	const all = `select string_agg(id || v, ' ' order by id) from t`
	if got, want := l.Text("n3", all), "0old 1n1 2n3 4n2 6n2"; got != want {
		t.Errorf("n3 has %s, want %s", got, want)
	}
	if got, want := l.Text("n2", all), "0old 1n1 4n2 5n2 6n2"; got != want {
		t.Errorf("n2 has %s, want %s until the stream brings the rest", got, want)
	}
	l.Exec("n2", `alter subscription sub_n2_from_n3 enable`)
	l.CaughtUp("n2", "n3")
	l.same("t")
}
