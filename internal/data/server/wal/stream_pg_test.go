package wal

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// provider is a server with a published table t.
type provider struct {
	*testing.T
	server *localpg.Server
	conn   *pgconn.PgConn
}

func newProvider(t *testing.T, conf map[string]string, filter string) provider {
	t.Helper()
	p := provider{T: t, server: pgtest.Server(t, localpg.ServerOptions{Conf: conf})}
	p.conn = p.connect("synchronous_commit=local")
	p.exec(`CREATE TABLE t (id int); CREATE PUBLICATION p FOR TABLE t ` + filter)
	return p
}

func (p provider) must(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p provider) connect(settings string) *pgconn.PgConn {
	p.Helper()
	conn, err := pgconn.Connect(p.Context(), p.server.DSN()+" "+settings)
	p.must(err)
	p.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// exec returns the first value of the last statement.
func (p provider) exec(sql string) string {
	p.Helper()
	got, err := p.conn.Exec(p.Context(), sql).ReadAll()
	p.must(err)
	if rows := got[len(got)-1].Rows; len(rows) > 0 {
		return string(rows[0][0])
	}
	return ""
}

func (p provider) await(what, condition string) {
	p.Helper()
	pgtest.Eventually(p.T, time.Minute, what, func() error {
		if got := p.exec("SELECT " + condition); got != "t" {
			return fmt.Errorf("%s is %q", condition, got)
		}
		return nil
	})
}

// follow passes on the id of each row that is inserted, until the stream breaks.
func (p provider) follow(every topology.LSN) <-chan int {
	p.Helper()
	connect := func(ctx context.Context) (*pgconn.PgConn, error) {
		return pgconn.Connect(ctx, p.server.DSN()+" replication=database")
	}
	s, _, err := follow(p.Context(), &followState{connect: connect, passed: func(topology.LSN) {}, every: every}, 0,
		StreamOptions{Node: "n1", Publications: []string{"p"}})
	p.must(err)
	return p.inserted(s)
}

func (p provider) inserted(s *Stream) <-chan int {
	ids := make(chan int, 10_000)
	go func() {
		defer close(ids)
		defer func() { _ = s.Close(context.Background()) }()
		for c, err := range NewReader(s).Changes(p.Context()) {
			if err == nil && c.Kind == MsgInsert {
				id, _ := strconv.Atoi(string(c.New[0].Text))
				ids <- id
			}
		}
	}()
	return ids
}

// A commit that only Healer has received must go on waiting, and a shutdown must not wait for Healer.
func TestAStreamIsNoSynchronousStandby(t *testing.T) {
	t.Parallel()
	p := newProvider(t, map[string]string{"synchronous_standby_names": "*", "synchronous_commit": "local", "wal_sender_timeout": "0"}, "")
	ids := p.follow(renewBytes)
	for i, level := range []string{"remote_write", "on", "remote_apply"} {
		p.connect("synchronous_commit="+level).Exec(t.Context(), "INSERT INTO t VALUES (1)")
		<-ids
		p.await("the position is reported", `(SELECT write_lsn >= '`+p.exec(`SELECT pg_current_wal_flush_lsn()`)+`' FROM pg_stat_replication)`)
		if got := p.exec(`SELECT sync_state FROM pg_stat_replication`); got != "async" {
			t.Fatalf("the stream is a standby in state %s", got)
		}
		p.await("the commits wait", `count(*) = `+strconv.Itoa(i+1)+` FROM pg_stat_activity WHERE wait_event = 'SyncRep'`)
	}
	limited, cancel := context.WithTimeout(t.Context(), silenceTimeout/2)
	defer cancel()
	p.must(p.server.Stop(limited, localpg.Fast))
}

// Renewals fall between, before and within transactions, one of which is open during all of them.
func TestAFollowedStreamReleasesWALAndMissesNothing(t *testing.T) {
	t.Parallel()
	p := newProvider(t, nil, "")
	ids, long := p.follow(4<<10), p.connect("")
	p.must(long.Exec(t.Context(), `BEGIN; INSERT INTO t VALUES (1001)`).Close())
	p.exec(`DO $$ BEGIN FOR i IN 0..49 LOOP INSERT INTO t SELECT 20 * i + generate_series(1, 20); COMMIT; END LOOP; END $$`)
	p.must(long.Exec(t.Context(), `COMMIT`).Close())
	written := p.exec(`SELECT pg_current_wal_insert_lsn()`)
	pgtest.Eventually(t, time.Minute, "the WAL is released", func() error {
		p.exec(`CHECKPOINT`)
		p.exec(`SELECT pg_logical_emit_message(true, 'filler', repeat('x', 50000)) IS NULL`)
		if p.exec(`SELECT min(restart_lsn) > '`+written+`' FROM pg_replication_slots`) != "t" {
			return fmt.Errorf("a slot keeps what is before %s", written)
		}
		return nil
	})
	p.exec(`INSERT INTO t VALUES (1002)`)
	var got, want []int
	for id := range ids {
		got = append(got, id)
		if id == 1002 {
			break
		}
	}
	for id := range 1002 {
		want = append(want, id+1)
	}
	if !slices.Equal(got, want) {
		t.Errorf("read %v, want 1 to 1002, each once", got)
	}
}

// A row filter that is slow and rejects every row stands for a large transaction of which nothing is sent.
func TestABusyWalsenderIsNotSilent(t *testing.T) {
	pgtest.Exhaustive(t)
	const silence, slow = 4 * time.Second, `md5(repeat(to_hex(id), 50000)) = ''`
	p := newProvider(t, map[string]string{"wal_sender_timeout": "10min"}, "WHERE ("+slow+")")
	p.exec(`SELECT pg_create_logical_replication_slot('s', 'pgoutput')`)
	began := time.Now()
	p.exec(`SELECT FROM generate_series(10000, 10499) id WHERE ` + slow)
	rows := 500 * 3 * silence / time.Since(began)
	p.exec(fmt.Sprintf(`INSERT INTO t SELECT 10000 FROM generate_series(1, %d)`, rows))
	until, err := topology.ParseLSN(p.exec(`SELECT pg_current_wal_flush_lsn()`))
	p.must(err)
	s, err := OpenStream(t.Context(), p.connect("replication=database"),
		StreamOptions{Node: "n1", Slot: "s", Publications: []string{"p"}, Until: until, silence: silence})
	p.must(err)
	defer func() { _ = s.Close(context.Background()) }()
	for _, err := range NewReader(s).Changes(t.Context()) {
		p.must(err)
	}
}

// PostgreSQL 18 sends a Stream Abort for the savepoint, although the reader has not asked for streaming.
func TestLargeRollbackIsPassedOver(t *testing.T) {
	t.Parallel()
	p := newProvider(t, map[string]string{"logical_decoding_work_mem": "64kB"}, "")
	p.exec("SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
	p.exec("BEGIN; SAVEPOINT a; INSERT INTO t VALUES (1); RELEASE a; INSERT INTO t SELECT generate_series(1, 2000); ROLLBACK")
	p.exec("INSERT INTO t VALUES (7)")
	s := OpenStored(t.Context(), "n1", func(emit func([]byte) error) error {
		_, err := p.conn.CopyTo(t.Context(), &copyWriter{take: emit}, `COPY (SELECT data FROM pg_logical_slot_get_binary_changes(
			's', NULL, NULL, 'proto_version', '1', 'publication_names', 'p')) TO STDOUT (FORMAT binary)`)
		return err
	})
	defer func() { p.must(s.Close(t.Context())) }()
	var kinds []MsgKind
	for c, err := range NewReader(s).Changes(t.Context()) {
		p.must(err)
		kinds = append(kinds, c.Kind)
	}
	if !slices.Equal(kinds, []MsgKind{MsgBegin, MsgInsert, MsgCommit}) {
		t.Errorf("got %q", kinds)
	}
}
