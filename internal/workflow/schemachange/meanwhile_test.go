package schemachange_test

import (
	"context"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/planner"
	"healer/postgres"
)

// before calls do once, right before the first step of that kind.
func (l *lab) before(kind planner.StepKind, do func()) {
	do = sync.OnceFunc(do)
	l.failpoint = func(at executor.At, s planner.Step) error {
		if at == executor.BeforeApply && s.Kind == kind {
			do()
		}
		return nil
	}
}

// client opens a session that has run some SQL, and keeps its locks.
func (l *lab) client(node, sql string) *pgconn.PgConn {
	l.Helper()
	conn, err := l.Servers[node].Session(l.Context())
	l.Must(err)
	l.Cleanup(func() { postgres.Hangup(conn) })
	l.Must(conn.Exec(l.Context(), "SET application_name = client; SET search_path = public; "+sql).Close())
	return conn
}

// Nobody looks while all nodes have the column, and the followers must not be taken for its authors.
func TestRollbackWhileTheOthersFollow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{})
	l.Exec("n1", `INSERT INTO t VALUES (1, 'a')`)
	for _, c := range [][2]string{
		{`ALTER TABLE t ADD x int; UPDATE t SET x = id`, `ALTER TABLE t DROP x`},
		{`ALTER TABLE t RENAME v TO w`, `ALTER TABLE t RENAME w TO v`},
	} {
		l.CaughtUp()
		l.Exec("n1", c[0])
		l.before(planner.StepRelease, func() { l.Exec("n1", c[1]) })
		l.synced()
		l.all(`SELECT to_jsonb(t) - 'id' = '{"v": "a"}' FROM t`, "(t)")
	}
}

func TestFillKeepsWhatWasSetBack(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE jobs (id int PRIMARY KEY, v text,
		CONSTRAINT stalled CHECK (current_setting('application_name') NOT LIKE 'healer%' OR pg_try_advisory_xact_lock_shared(7)));
		INSERT INTO jobs SELECT generate_series(1, 4)`}})
	l.Exec("n1", `ALTER TABLE jobs ADD locked bool NOT NULL DEFAULT false, ADD worker text; UPDATE jobs SET locked = true, worker = 'w'`)
	plans, obs := l.plans()
	l.Must(l.Mesh.Follow(t.Context(), "n2", "n1", false))
	stalling := l.client("n2", `SELECT pg_advisory_lock(7)`)
	if out := l.run(plans[0], obs); !postgres.Is(out.Err, "schema_refused") {
		t.Fatalf("the run has ended with %v", out.Err)
	}
	l.Must(l.Mesh.Follow(t.Context(), "n2", "n1", true))

	const release = `UPDATE jobs SET locked = false, worker = NULL WHERE id `
	l.Exec("n1", release+`IN (1, 2)`)
	l.CaughtUp("n1", "n2")
	l.Exec("n2", release+`= 3; UPDATE jobs SET v = 'later' WHERE id IN (2, 3)`)
	l.Must(stalling.Exec(t.Context(), `SELECT pg_advisory_unlock(7)`).Close())
	l.CaughtUp()
	l.synced()
	l.all(`TABLE jobs`, "(1,,f,)(2,later,f,)(3,later,f,)(4,,t,w)")
}

// A row is written all the time, by UPDATEs that do not carry its value.
func TestLongValueOfARowThatIsUpdatedMeanwhile(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TABLE docs (id int PRIMARY KEY, seen int, body text);
		INSERT INTO docs SELECT id, 0, string_agg(md5(id || '-' || i), '' ORDER BY i) FROM generate_series(1, 3) id, generate_series(1, 400) i GROUP BY id`}})
	l.Exec("n1", `ALTER TABLE docs ALTER body TYPE bytea USING decode(body, 'hex')`)
	var writer sync.WaitGroup
	var failure error
	writing, stop := context.WithCancel(t.Context())
	defer stop()
	l.before(planner.StepValues, func() {
		client := l.client("n1", "")
		writer.Go(func() {
			for writing.Err() == nil && failure == nil {
				failure = client.Exec(t.Context(), `UPDATE docs SET seen = seen + 1 WHERE id = 2; SELECT pg_sleep(0.002)`).Close()
			}
		})
	})
	l.synced()
	stop()
	writer.Wait()
	l.Must(failure)
	l.all(`SELECT id, seen > 0, length(body) FROM docs`, "(1,f,6400)(2,t,6400)(3,f,6400)")
}
