package wal

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// Every transaction comes once and in order: over fetches, over new sessions, and when a long transaction makes the
// server stream.
func TestAGatheredStreamMissesNothing(t *testing.T) {
	t.Parallel()
	p := newProvider(t, nil, "")
	var sessions atomic.Int32
	var passed atomic.Uint64
	connect := func(ctx context.Context) (*pgconn.PgConn, error) {
		sessions.Add(1)
		return pgconn.Connect(ctx, p.server.DSN()+" replication=database")
	}
	opts := StreamOptions{Node: "n1", Publications: []string{"p"}, gathering: &gathering{asked: make(chan struct{}, 1), heldBack: 64 << 10, beyond: 64 << 10, fetches: 5}}
	s, _, err := Follow(t.Context(), connect, 0, opts, func(at topology.LSN) { passed.Store(uint64(at)) })
	p.must(err)
	ids, next := p.inserted(s), 0
	catchUp := func(rows int) {
		t.Helper()
		p.exec(fmt.Sprintf(`INSERT INTO t SELECT generate_series(%d, %d)`, next, next+rows-1))
		p.exec(`CHECKPOINT`) // it logs the running transactions
		end, err := topology.ParseLSN(p.exec(`SELECT pg_current_wal_flush_lsn()`))
		p.must(err)
		Fetch(s)
		pgtest.Eventually(t, gatherFor/2, "the log is read", func() error {
			if at := topology.LSN(passed.Load()); at < end {
				return fmt.Errorf("up to %s of %s", at, end)
			}
			return nil
		})
		for range rows {
			if id := <-ids; id != next {
				t.Fatalf("row %d came in place of %d", id, next)
			}
			next++
		}
	}
	const streaming = `SELECT count(*) FROM pg_stat_replication WHERE state <> 'startup'`
	for _, rows := range []int{1, 2 * chunkMessages, 1, 1, 1, 1, 1} {
		catchUp(rows)
	}
	if got := p.exec(streaming); got != "0" || sessions.Load() != 2 {
		t.Errorf("%s walsenders stream, and there were %d sessions; want none, and two", got, sessions.Load())
	}
	if kept, _ := strconv.Atoi(p.exec(`SELECT max(pg_current_wal_flush_lsn() - restart_lsn) FROM pg_replication_slots`)); kept > 64<<10 {
		t.Errorf("the slot keeps %d bytes", kept)
	}

	long := p.connect("")
	p.must(long.Exec(t.Context(), `BEGIN; INSERT INTO t VALUES (-1)`).Close())
	for range 4 {
		catchUp(2000)
	}
	p.await("the server streams", "("+streaming+") = 1")
	const sender = `SELECT pid FROM pg_stat_replication WHERE state <> 'startup'`
	first := p.exec(sender)
	for range 4 {
		catchUp(2000)
	}
	if now := p.exec(sender); now != first {
		t.Errorf("walsender %s was replaced by %q, which decodes the long transaction again", first, now)
	}
	p.must(long.Exec(t.Context(), `COMMIT`).Close())
	select {
	case id := <-ids:
		if id != -1 {
			t.Errorf("row %d came in place of that of the long transaction", id)
		}
	case <-time.After(time.Minute):
		t.Error("the long transaction does not come")
	}
	for range 6 {
		catchUp(2000)
	}
	p.await("its WAL is let go", `NOT EXISTS (SELECT FROM pg_stat_replication WHERE pid = `+first+`)`)
}
