package postgres_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// distant is a server behind a proxy with latency, which has been asked once.
func distant(t *testing.T) (*postgres.Server, *localpg.Trips) {
	t.Helper()
	server, dsn := shared.Database(t)
	proxy, trips := pgtest.Proxy(t, server.Addr()), new(localpg.Trips)
	proxy.Delay(10 * time.Millisecond)
	proxy.Count(trips)
	s := open(t, fmt.Sprintf("%s port=%d", dsn, proxy.Port()))
	if s.Far() {
		t.Error("far before anything was measured")
	}
	if _, err := s.FlushedLSN(t.Context()); err != nil || !s.Far() {
		t.Fatalf("not far at %s: %v", s.RoundTrip(), err)
	}
	return s, trips
}

func TestBatchIsOneRoundTrip(t *testing.T) {
	s, trips := distant(t)
	for round := range 2 { // new statements, and prepared ones
		var word string
		var sum int
		before := trips.Sequential()
		err := s.Batch(t.Context(),
			postgres.Query{SQL: "SELECT set_config('healer.word', $1, true)", Args: []any{`it's \ "text"`}},
			postgres.Query{SQL: "SELECT to_jsonb(current_setting('healer.word'))", Into: &word},
			postgres.Query{SQL: "SELECT to_jsonb(sum(n)) FROM unnest($1::bigint[]) n", Args: []any{[]int64{1, 2}}, Into: &sum})
		if got := trips.Sequential() - before; err != nil || word != `it's \ "text"` || sum != 3 || got != 1 {
			t.Errorf("round %d: %q and %d in %d round trips: %v", round, word, sum, got, err)
		}
	}
}

func TestBatchEndsAtItsFirstError(t *testing.T) {
	s, ctx := fresh(t), t.Context()
	var n int
	count := postgres.Query{SQL: "SELECT to_jsonb(count(*)) FROM public.t", Into: &n}
	if err := s.Batch(ctx, postgres.Query{SQL: "SELECT 1"}, count); !postgres.Is(err, "42P01") {
		t.Fatalf("%v, want the missing table", err)
	}
	if err := s.Exec(ctx, "CREATE TABLE public.t (a int)"); err != nil {
		t.Fatal(err)
	}
	if err := s.Batch(ctx, postgres.Query{SQL: "INSERT INTO public.t VALUES (1)"}, postgres.Query{SQL: "SELECT 1 / 0"}, count); !postgres.Is(err, "22012") {
		t.Fatalf("%v, want the division", err)
	}
	// The statement was sent twice, and never prepared.
	n = -1
	if s.Batch(ctx, count) != nil || n != 0 {
		t.Errorf("%d rows, want none: the INSERT was rolled back", n)
	}
	if err := s.JSON(ctx, &n, "SELECT to_jsonb(a) FROM public.t"); !errors.Is(err, pgx.ErrNoRows) {
		t.Errorf("%v, want no rows", err)
	}
}

func TestSessionsAreKeptReady(t *testing.T) {
	s, _ := distant(t)
	ctx := t.Context()
	// sessions waits for so many besides the pool's, and returns the newest.
	sessions := func(want int) (newest time.Time) {
		t.Helper()
		pgtest.Eventually(t, time.Minute, fmt.Sprint(want, " other sessions"), func() error {
			var began []time.Time
			err := s.JSON(ctx, &began, `SELECT coalesce(jsonb_agg(backend_start ORDER BY backend_start DESC), '[]') FROM pg_stat_activity
				WHERE datname = current_database() AND application_name = 'healer' AND pid <> pg_backend_pid()`)
			if err != nil || len(began) != want {
				return errors.Join(err, fmt.Errorf("there are %d", len(began)))
			}
			if want > 0 {
				newest = began[0]
			}
			return nil
		})
		return newest
	}
	// began is when the server has got a session that works.
	began := func() (at time.Time) {
		t.Helper()
		conn, err := s.Session(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer postgres.Hangup(conn)
		res := conn.ExecParams(ctx, "SELECT to_jsonb(backend_start) FROM pg_stat_activity WHERE pid = pg_backend_pid()", nil, nil, nil, nil).Read()
		if res.Err != nil || at.UnmarshalJSON(res.Rows[0][0]) != nil {
			t.Fatal(res.Rows, res.Err)
		}
		return at
	}
	end := postgres.KeepReady(ctx, map[string]*postgres.Server{"n1": s}, []string{"n1", "n2"})
	defer end()
	if ready := sessions(4); began().After(ready) {
		t.Error("the session was opened when it was asked for")
	}
	ready := sessions(4)
	if err := s.Exec(ctx, `SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()`); err != nil {
		t.Fatal(err)
	}
	sessions(0)
	if !began().After(ready) {
		t.Error("a session that had ended was used")
	}
	end()
	sessions(0)
}
