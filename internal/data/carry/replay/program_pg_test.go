package replay

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// programGap is a gap for programs: short and long transactions of many shapes, some of
// which make a program fail after plantObstacles.
func programGap() []string {
	return []string{
		`do $$ begin for i in 1..400 loop
	insert into t values (1000 + i, i, 'new "' || i || '" \ ,{}');
	if i % 2 = 0 then commit; end if;
	update t set v = -i where id = i;
	if i % 3 = 0 then commit; end if;
	insert into "Ünique x" values (i, 'e' || i, (i % 7)::numeric / 10, null);
	delete from t where id = 400 + i;
	if i % 5 = 0 then
		delete from "Ünique x" where "K" = i - 1;
		insert into "Ünique x" values (10000 + i, 'e' || (i - 1), 'NaN', array['a,b', null, '"']);
	end if;
	commit; end loop; end $$`,
		`insert into t select 5000 + i, i, 'long ' || i from generate_series(1, 3000) i`,
		`begin; update t set note = 'touched' where id between 5001 and 6000; delete from t where id between 6001 and 6500;
	insert into t select 9000 + i, i, null from generate_series(1, 500) i; commit`,
		// Rows for COPY.
		`insert into "Ünique x" select 20000 + i, E'\t\n\r\\N ' || i, i, array[E'\\.\n"', null, ''] from generate_series(1, 450) i`,
	}
}

func programSchema() []string {
	return []string{
		`create table t (id int primary key, v int, note text)`,
		`create domain title as text not null`,
		`create table "Ünique x" ("K" bigint primary key, e title unique, n numeric, a text[])`,
	}
}

const programSeed = `insert into t select i, i, 'seed' from generate_series(1, 800) i`

// commitsOfOrigin counts the commits under the laggard's origin for n1, from a
// transaction id on.
func (l *lab) commitsOfOrigin(from string) int {
	l.Helper()
	n, err := strconv.Atoi(l.Text("n3", `select count(*)::text from (
		select (pg_xact_commit_timestamp_origin(id::text::xid)).roident as origin
		from generate_series(`+from+`, pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1) id) x
		where x.origin = pg_replication_origin_oid('`+l.origin("n3", "n1")+`')`))
	l.Must(err)
	return n
}

// plantObstacles inserts conflicting rows on the laggard, as if the source had written
// them: for the beginning, the middle and the last transaction of the gap.
func (l *lab) plantObstacles() {
	l.plant("n3", "n2", time.Now().Add(time.Hour), `update t set v = 0 where id in (1, 100, 101);
		delete from t where id in (500, 799); insert into t values (1200, 0, 'mine'), (9100, 0, 'mine'), (5500, 0, 'mine')`)
}

// TestProgramsFallBackToRows replays a gap whose programs fail repeatedly: every
// transaction is committed once, in order and with its time, and the obstacles are
// reported as conflicts.
func TestProgramsFallBackToRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, obstacles := range []bool{false, true} {
		t.Run(fmt.Sprintf("obstacles=%v", obstacles), func(t *testing.T) {
			t.Parallel()
			l := newLab(t, programSchema(), programSeed)
			for _, sql := range programGap() {
				l.Exec("n1", sql)
			}
			l.lose()
			if obstacles {
				l.plantObstacles()
			}
			l.watch()
			before := l.Text("n3", `select pg_current_xact_id()::text`)
			report, touched, err := l.replay()
			l.Must(err)
			if int64(l.commitsOfOrigin(before)) != report.Applied+1 {
				t.Errorf("%d commits under the origin of %d transactions and the one that moves the progress",
					l.commitsOfOrigin(before), report.Applied)
			}
			if report.Applied != report.Transactions {
				t.Errorf("%d transactions applied of %d", report.Applied, report.Transactions)
			}
			met := map[topology.ConflictKind]int64{}
			for _, c := range report.Conflicts.Counts {
				met[c.Kind] += c.Count
			}
			want := map[topology.ConflictKind]int64{}
			if obstacles {
				want = map[topology.ConflictKind]int64{apply.InsertExists: 3, apply.UpdateNewer: 3, apply.DeleteMissing: 2}
			}
			for _, kind := range []topology.ConflictKind{apply.InsertExists, apply.UpdateNewer, apply.UpdateMissing, apply.DeleteMissing, apply.DeleteNewer} {
				if obstacles && kind == apply.UpdateNewer {
					continue // row 5500 conflicts once with an INSERT and once with an UPDATE
				}
				if met[kind] != want[kind] {
					t.Errorf("%d conflicts %s, want %d", met[kind], kind, want[kind])
				}
			}
			inLog := report.Transactions
			if obstacles {
				inLog-- // the transaction of row 1200: pgoutput does not send transactions without changes
			}
			l.inOrder(inLog)
			_, err = l.verify(touched)
			l.Must(err)
			if !obstacles {
				l.same("t", `"Ünique x"`)
			}
		})
	}
}

// A program that fails is repeated row by row, so only the laggard's log shows a wrong one. The transactions end with
// each kind of run, and the table wide has too many columns for variables.
func TestProgramsNeedNoFallback(t *testing.T) {
	t.Parallel()
	columns := make([]string, 20)
	for i := range columns {
		columns[i] = fmt.Sprintf(`"%%s %d" int default %[1]d`, i)
	}
	wide := `create table wide (id int primary key, v int, ` + strings.Join(columns, ", ") + `)`
	l := newLab(t, append(programSchema(), wide), programSeed)
	l.Exec("n1", `do $$ begin for i in 1..200 loop
		insert into wide select 10 * i + j, j from generate_series(0, i % 2) j;
		if i % 3 = 0 then commit; end if;
		update t set v = -i where id in (i, i + i % 2 * 200);
		if i % 5 = 0 then commit; end if;
		insert into "Ünique x" values (i, 'e' || i);
		if i % 7 = 0 then commit; end if;
		delete from t where id in (400 + i, 400 + i + i % 2 * 200);
		commit; end loop; end $$`)
	l.lose()
	l.watch()
	report, _, err := l.replay()
	l.Must(err)
	l.inOrder(report.Transactions)
	l.same("t", "wide", `"Ünique x"`)
	if log := l.Mesh.Node("n3").Logged(0); strings.Contains(log, "STATEMENT:  DO ") {
		t.Errorf("a program has failed:\n%s", log)
	}
}

// TestProgramsFindRowsByKey replays short runs on a table so small that the planner would rather scan it. One row has a
// later timestamp of the origin itself, as after a step of its clock, which is no conflict.
func TestProgramsFindRowsByKey(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, programSchema(), programSeed)
	l.Exec("n1", `do $$ begin for i in 1..200 loop
		update t set v = 0 where id in (i, 200 + i); delete from t where id in (400 + i, 600 + i);
		commit; end loop; end $$`)
	l.lose()
	l.Exec("n3", `select pg_replication_origin_session_setup('`+l.origin("n3", "n1")+`');
		begin; update t set v = v where id = 200;
		select pg_replication_origin_xact_setup('0/1', now() + '1 hour'); commit;
		select pg_replication_origin_session_reset(); analyze t`)
	gap := l.gap()
	gap.Books = nil
	report, _, err := l.replayGap("n3", gap)
	l.Must(err)
	if report.Applied != 200 || report.Conflicts.Total() != 0 {
		t.Errorf("%d transactions, %d conflicts", report.Applied, report.Conflicts.Total())
	}
	const statistics = ` from pg_stat_user_tables where relname = 't'`
	l.eventually("the session has reported its work", func() bool {
		return l.Text("n3", `select (n_tup_del >= 400)::text`+statistics) == "true"
	})
	read, err := strconv.Atoi(l.Text("n3", `select (seq_tup_read + idx_tup_fetch)::text`+statistics))
	l.Must(err)
	if read > 4000 {
		t.Errorf("%d rows were read to change 800", read)
	}
	l.same("t")
}

// inOrder expects n1's transactions in the laggard's log, each once and in order.
func (l *lab) inOrder(want int64) {
	l.Helper()
	origin := l.origin("n3", "n1")
	var order []topology.LSN
	for _, m := range l.watched("any") {
		if m.Kind == wal.MsgOrigin && m.Origin == origin {
			order = append(order, m.LSN)
		}
	}
	if !slices.IsSorted(order) || len(slices.Compact(slices.Clone(order))) != len(order) {
		l.Error("transactions were committed out of order or twice")
	}
	if int64(len(order)) != want {
		l.Errorf("%d transactions were committed, want %d", len(order), want)
	}
}

// TestLongInsertsGoInParts replays a transaction of many rows of two tables in parts by
// COPY, with and without a conflicting row.
func TestLongInsertsGoInParts(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, obstacles := range []int64{0, 1} {
		t.Run(fmt.Sprintf("obstacles=%d", obstacles), func(t *testing.T) {
			t.Parallel()
			l := newLab(t, programSchema())
			l.Exec("n1", `begin; insert into t select i, null, repeat('long ', 100) || i from generate_series(1, 8000) i;
				insert into "Ünique x" select i, 'e' || i, null, null from generate_series(1, 100) i; commit`)
			l.lose()
			if obstacles > 0 {
				l.plant("n3", "n2", time.Now().Add(time.Hour), `insert into t values (4000, 0, 'mine')`)
			}
			l.watch()
			report, touched, err := l.replay()
			l.Must(err)
			if report.Applied != 1 || report.Rows != 8100 || report.Conflicts.Total() != obstacles {
				t.Errorf("%d transactions, %d rows, %d conflicts", report.Applied, report.Rows, report.Conflicts.Total())
			}
			l.inOrder(1)
			_, err = l.verify(touched)
			l.Must(err)
			l.sameContent("t")
			l.sameContent(`"Ünique x"`)
		})
	}
}

// TestProgramsKilledAtEveryMessage ends the apply session at each read and write of a gap
// that programs apply, and lets the next attempt continue.
func TestProgramsKilledAtEveryMessage(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, programSchema(), programSeed)
	for _, sql := range programGap() {
		l.Exec("n1", sql)
	}
	l.lose()
	l.watch()
	before := l.Text("n3", `select pg_current_xact_id()::text`)
	slot := l.clone()
	applied, done := int64(0), false
	for life := int64(1); !done; {
		report, err := l.attempt(slot, life, 0)
		applied += report.Applied
		var f *topology.Fault
		var pg *pgconn.PgError
		switch {
		case err == nil:
			done = true
		case errors.As(err, &f) && f.Class == topology.Conflict, errors.As(err, &pg) && strings.HasPrefix(pg.Code, "55"):
			continue // a server has not noticed the end of the last session yet
		case errors.As(err, &f) && f.Class == topology.Permanent:
			t.Fatalf("a killed connection gave a permanent fault: %v", err)
		default:
			life++
		}
	}
	l.drop(slot)
	l.same("t", `"Ünique x"`)
	if got := l.progress("n3"); got != l.gap().Watermark {
		t.Errorf("progress is %s, want %s", got, l.gap().Watermark)
	}
	commits := l.commitsOfOrigin(before)
	t.Logf("%d commits under the origin, %d transactions answered for", commits, applied)
	l.inOrder(int64(len(l.transactions())))
}

// transactions returns the commit LSNs of n1's transactions on the source.
func (l *lab) transactions() []topology.LSN {
	var all []topology.LSN
	stream := l.stream(l.clone())
	defer func() { _ = stream.Close(l.Context()) }()
	for {
		m, err := stream.Next(l.Context())
		if err != nil {
			break
		}
		if m.Kind == wal.MsgOrigin && m.LSN > l.floor {
			all = append(all, m.LSN)
		}
	}
	return all
}
