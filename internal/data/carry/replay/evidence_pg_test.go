package replay

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// history is a survivor's log since the lab was made.
func (l *lab) history(node string) *evidence.History {
	if l.since.IsZero() {
		return nil
	}
	return evidence.NewHistory(func(ctx context.Context, from topology.LSN) (evidence.Log, error) {
		conn, err := pgconn.Connect(ctx, l.Mesh.Node(node).DSN()+" replication=database")
		if err != nil {
			return evidence.Log{}, err
		}
		log := evidence.Log{From: from, Until: l.flushed(node), Since: func(topology.TableName) time.Time { return l.since }}
		log.Stream, err = wal.OpenNext(ctx, conn, from, wal.StreamOptions{Node: node, Slot: "history", Publications: []string{localpg.Publication}, Until: log.Until})
		return log, err
	}, func(ctx context.Context) (*pgconn.PgConn, error) { return pgconn.Connect(ctx, l.Mesh.Node(node).DSN()) })
}

// everywhere fails the test unless all survivors have these rows.
func (l *lab) everywhere(table, want string) {
	l.Helper()
	for _, n := range l.survivors() {
		l.holds(n, table, want)
	}
}

func (l *lab) holds(node, table, want string) {
	l.Helper()
	if got := l.Text(node, `select coalesce(string_agg(t::text, ' ' order by t.id), '') from `+table+` t`); got != want {
		l.Errorf("%s of %s: %s, want %s", table, node, got, want)
	}
}

// unsent runs SQL on one node alone, as people do it: without a time for the origin, which the log then lacks.
func (l *lab) unsent(node, sql string) {
	l.Helper()
	conn := l.connect(node, "")
	for _, sql := range []string{
		`select pg_replication_origin_create('by_hand') where pg_replication_origin_oid('by_hand') is null`,
		`select pg_replication_origin_session_setup('by_hand')`,
		sql,
		`select pg_replication_origin_session_reset()`,
	} {
		l.Must(conn.Exec(l.Context(), sql).Close())
	}
}

// repairRows compares rows of the survivors, and returns the reasons of the decisions.
func (l *lab) repairRows(policy bykey.Policy, table string, ids ...string) (string, error) {
	l.Helper()
	set := bykey.RowSet{Table: topology.TableName{Schema: "public", Name: table}, KeyColumns: []string{"id"}}
	for _, id := range ids {
		set.Keys = append(set.Keys, keyset.Key{id})
	}
	found, err := bykey.CompareRows(l.Context(), l.peers(), set, func(ctx context.Context) error { return l.Mesh.WaitCaughtUp(ctx, l.survivors()...) }, policy)
	var reasons []string
	for _, d := range found {
		reasons, err = append(reasons, string(d.Reason)), errors.Join(err, d.Problem)
	}
	return strings.Join(reasons, " "), err
}

func (l *lab) decides(want string, policy bykey.Policy, table string, ids ...string) {
	l.Helper()
	if got, err := l.repairRows(policy, table, ids...); got != want || err != nil {
		l.Errorf("rows %q of %s: %s, %v; want %s", ids, table, got, err, want)
	}
}

// Whatever stores the rows anew during a gap, the lost node's changes stand, and so does a survivor's write
// that really was later. Only the laggard's log can tell that one from the others.
func TestRewritesAreNoWrites(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	migrations := map[string][]string{
		"retyped": {`alter table retyped alter v type bigint`},
		"hidden":  {`alter table hidden alter id type bigint`, `alter table hidden alter id set statistics 5`, `reindex table hidden`, `vacuum full hidden`},
		"nested":  {`begin; savepoint s; alter table nested alter v type bigint; release s; grant select on nested to public; commit`},
		"widened": {`alter table widened add x float default random()`, `alter table widened drop x`, `alter table widened alter v type bigint`},
		"frozen":  {`vacuum (full, freeze) frozen`},
	}
	var schema, seed []string
	for table := range migrations {
		schema, seed = append(schema, `create table `+table+` (id int primary key, v int)`), append(seed, `insert into `+table+` select generate_series(1, 4), 0`)
	}
	l := newLab(t, schema, seed...)
	for table := range migrations {
		l.Exec("n1", `update `+table+` set v = 1; delete from `+table+` where id > 2`)
	}
	l.lose()
	for table, statements := range migrations {
		l.Exec("n3", `update `+table+` set v = 3 where id in (2, 4)`)
		l.CaughtUp("n2", "n3")
		for _, sql := range statements {
			l.Exec("n2", sql)
			l.Exec("n3", sql)
		}
	}
	report, verified := l.heal()
	for table := range migrations {
		l.everywhere(table, "(1,1) (2,3) (4,3)")
	}
	if n := int64(len(migrations)); report.Conflicts.Total() != 3*n || verified.Repaired != n {
		t.Errorf("only rows 2 and 4 are in conflict, and only row 4 needs a repair: %+v, %+v", report.Conflicts.Counts, verified)
	}
}

// Without logs the gap is applied as PostgreSQL would, with a copy of the rows. What differs then stays so.
func TestWithoutLogsRowsAreUndecided(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{`create table t (id int primary key, v int)`}, `insert into t values (1, 0), (2, 0)`)
	since := l.since
	l.since = time.Time{}
	l.Exec("n1", `update t set v = 1`)
	l.lose()
	l.Exec("n3", `update t set v = 3 where id = 2`)
	l.CaughtUp("n2", "n3")
	l.Exec("n2", `alter table t alter v type bigint`)
	l.Exec("n3", `alter table t alter v type bigint`)
	_, touched, err := l.replay()
	l.Must(err)
	l.wantSaved("n3 overwritten time_unknown 1,0", "n3 overwritten time_unknown 2,3")
	_, err = l.verify(touched)
	if f, ok := errors.AsType[*topology.Fault](err); !ok || f.Code != bykey.RowsUndecided || !strings.Contains(err.Error(), "public.t(id=2): n2 has version A") ||
		!strings.Contains(f.Hint, "--between n2,n3 --tables public.t --prefer") {
		t.Fatalf("got %v, want row 2 undecided", err)
	}
	l.holds("n2", "t", "(1,1) (2,3)")
	l.holds("n3", "t", "(1,1) (2,1)")
	l.since = since
	_, err = l.verify(touched)
	l.Must(err)
	l.everywhere("t", "(1,1) (2,3)")
}

func TestEvidenceBetweenLiveNodes(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, []string{
		`create table t (id int primary key, v int)`, `create table docs (id int primary key, doc json, cents int)`,
		`create table spelled (id numeric primary key, v int)`,
	}, `insert into t values (1, 0), (2, 0)`, `insert into spelled values (7.50, 1), (8.0, 1)`)
	strict := bykey.Policy{Strict: true}

	l.unsent("n2", `delete from t where id = 1; insert into t values (3, 2)`)
	l.decides("logged_deletion not_received", strict, "t", "1", "3")
	l.everywhere("t", "(2,0) (3,2)")

	l.unsent("n3", `truncate t`)
	l.decides("deletion_unknown", strict, "t", "2")
	l.plant("n3", "n1", time.Now(), `truncate t`)
	l.unsent("n2", `update t set v = 5 where id = 3`)
	l.decides("logged_deletion conflict_policy", strict, "t", "2", "3")
	l.everywhere("t", "(3,5)")

	l.unsent("n2", `update spelled set id = trim_scale(id), v = 2`)
	l.unsent("n3", `delete from spelled where id = 8`)
	l.decides("conflict_policy logged_deletion", strict, "spelled", "7.5", "7.50", "8")
	l.everywhere("spelled", "(7.5,2)")

	// A migration that only one node has had is nothing to repair.
	l.Exec("n2", `insert into docs values (1, '{"b":1,  "a":2}', 0), (2, '{}', 3)`)
	l.CaughtUp("n2", "n3")
	l.Exec("n2", `alter table docs alter doc type jsonb, alter cents type bigint using cents * 100`)
	l.decides("same_write", strict, "docs", "1", "2")
	l.holds("n3", "(select id, cents from docs)", "(1,0) (2,3)")

	// Each node fills a new table from its own copy of an old one: who does so last is not right therefore.
	for _, n := range l.survivors() {
		l.Exec(n, `create table copied (id int primary key, v text)`)
	}
	for _, n := range l.survivors() {
		l.unsent(n, `insert into copied values (1, '`+n+`')`)
	}
	l.Exec("n2", `alter subscription sub_n2_from_n3 refresh publication with (copy_data = false)`)
	l.Exec("n3", `alter subscription sub_n3_from_n2 refresh publication with (copy_data = false)`)
	l.decides("time_unknown", strict, "copied", "1")

	l.since = time.Time{}
	l.unsent("n2", `delete from t; insert into t values (4, 2)`)
	l.decides("deletion_unknown deletion_unknown", strict, "t", "3", "4")
	l.decides("operator", bykey.Policy{Prefer: "n2"}, "t", "3")
	l.decides("assumed_not_deleted", bykey.Policy{}, "t", "4")
	l.everywhere("t", "(4,2)")
}
