package receiver

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/store"
	"healer/internal/data/server/wal"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/topology"
)

const (
	tables = `CREATE TABLE doc (id serial PRIMARY KEY, client int, body text STORAGE EXTERNAL DEFAULT '');
		CREATE TABLE other (n int); CREATE SCHEMA healer_ddl; CREATE TABLE healer_ddl.journal (n int)`
	// The server spills these rows of a client to disk, and then streams them, because it cannot send half a document.
	spilled = `INSERT INTO doc (client) SELECT %[1]d FROM generate_series(1, 4200);
		INSERT INTO doc (client, body) VALUES (%[1]d, repeat('x', 2200000))`
	migration = "ALTER TABLE other ADD added int; INSERT INTO healer_ddl.journal VALUES (1)"
)

// primary is a server whose clients' commits wait for a receiver.
type primary struct {
	pgtest.Lab
	dir   string
	store *store.Writer
	// receiving ends with the receiver's error.
	receiving context.Context
	stop      context.CancelCauseFunc
}

func newPrimary(t *testing.T) *primary {
	t.Helper()
	conf := map[string]string{"synchronous_standby_names": "receiver", "synchronous_commit": "local", "autovacuum": "off"}
	lab := pgtest.NewLab(t, localpg.Options{Nodes: 1, Epoch: 3, Conf: conf, Schema: []string{tables}})
	p := &primary{Lab: lab, dir: t.TempDir()}
	p.receiving, p.stop = context.WithCancelCause(t.Context())
	p.Exec("n1", "CREATE PUBLICATION p FOR ALL TABLES")
	p.Exec("n1", "SELECT pg_create_logical_replication_slot('s', 'pgoutput')")
	return p
}

func (p *primary) connect(settings string) *pgconn.PgConn {
	conn, err := pgconn.Connect(p.Context(), p.Mesh.Node("n1").DSN()+" "+settings)
	p.Must(err)
	p.Cleanup(func() { postgres.Hangup(conn) })
	return conn
}

// client returns a function that runs SQL in one session.
func (p *primary) client(synchronousCommit string) func(sql string) {
	conn := p.connect("synchronous_commit=" + synchronousCommit)
	return func(sql string) {
		p.Helper()
		p.Log(conn.PID(), sql)
		p.Must(conn.Exec(p.receiving, sql).Close(), context.Cause(p.receiving))
	}
}

// receive starts the receiver, which puts its questions to the server of asked.
func (p *primary) receive(asked *primary) {
	source, err := postgres.Open("n1", asked.Mesh.Node("n1").DSN())
	p.Must(err)
	p.store, err = store.Create(p.dir, func() error { return nil })
	p.Must(err)
	conn, ended := p.connect("replication=database application_name=receiver"), make(chan struct{})
	go func() {
		defer close(ended)
		opts := wal.StreamOptions{Node: "n1", Slot: "s", Publications: []string{"p"}}
		p.stop(wal.Confirm(p.Context(), conn, source, opts, false, p.store))
	}()
	p.Cleanup(func() {
		<-ended
		source.Close()
		p.Must(p.store.Close())
	})
}

// confirm returns once all that was written is confirmed, or else the receiver's error.
func (p *primary) confirm() error {
	conn := p.connect("synchronous_commit=on")
	defer postgres.Hangup(conn)
	err := conn.Exec(p.receiving, "SELECT pg_logical_emit_message(true, '', '')").Close()
	return errors.Join(context.Cause(p.receiving), err)
}

// stored returns the digest of each document that a node would get from the store.
func (p *primary) stored() map[string]string {
	stream := wal.OpenStored(p.Context(), "n1", func(emit func([]byte) error) error { return store.Read(p.dir, 0, emit) })
	defer func() { p.Must(stream.Close(p.Context())) }()
	rows := map[string]string{}
	for c, err := range wal.NewReader(stream).Changes(p.Context()) {
		p.Must(err)
		switch {
		case c.Kind == wal.MsgTruncate:
			clear(rows)
		case c.Rel == nil || c.Rel.Table.Name != "doc":
		case c.Kind == wal.MsgDelete:
			delete(rows, string(c.Old[0].Text))
		case c.New[2].Kind != wal.DatumUnchanged:
			rows[string(c.New[0].Text)] = fmt.Sprintf("%x", sha256.Sum256(c.New[2].Text))
		}
	}
	return rows
}

func (p *primary) storeHasItsRows() {
	p.Helper()
	p.Must(p.confirm())
	const digests = "SELECT coalesce(json_object_agg(id, encode(sha256(body::bytea), 'hex')), '{}') FROM doc"
	if got, want := p.stored(), pgtest.Value[map[string]string](p.Lab, "n1", digests); !maps.Equal(got, want) {
		p.Fatalf("the store's %d rows are not the primary's %d", len(got), len(want))
	}
}

// randomStatement returns what a client does next in its transaction, and how many savepoints it then has.
func randomStatement(dice *rand.Rand, client, savepoints int) (string, int) {
	writes := []string{
		spilled, spilled,
		"INSERT INTO doc (client) VALUES (%d)",
		"INSERT INTO doc (client, body) VALUES (%d, repeat('y', 300000)) ON CONFLICT DO NOTHING",
		"UPDATE doc SET body = body || 'z' WHERE client = %d AND id %% 7 = 0",
		"UPDATE doc SET client = client WHERE client = %d AND octet_length(body) > 9000",
		"DELETE FROM doc WHERE client = %d AND id %% 5 > 0",
		// A session's shared memory holds only 64 subtransactions.
		`DO $$ BEGIN FOR i IN 1..140 LOOP
			BEGIN INSERT INTO doc (client) VALUES (%d); PERFORM 1 / (i %% 2); EXCEPTION WHEN OTHERS THEN END;
		END LOOP; END $$`,
	}
	switch kind := dice.IntN(24); {
	case kind < 4 || savepoints == 0 && kind < 18:
		return fmt.Sprint("SAVEPOINT s", savepoints), savepoints + 1
	case kind < 8:
		to := dice.IntN(savepoints)
		return fmt.Sprint("ROLLBACK TO s", to), to + 1
	case kind < 10:
		to := dice.IntN(savepoints)
		return fmt.Sprint("RELEASE s", to), to
	case kind < 12:
		return "COMMIT AND CHAIN", 0
	case kind < 13:
		return "ROLLBACK AND CHAIN", 0
	}
	return fmt.Sprintf(writes[dice.IntN(len(writes))], client), savepoints
}

func TestStoreHasOnlyCommittedRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p, dice := newPrimary(t), pgtest.Dice(t)
	p.receive(p)
	clients, savepoints := []func(string){p.client("on"), p.client("on")}, []int{0, 0}
	for _, run := range clients {
		run("BEGIN")
	}
	for range 200 {
		var sql string
		i := dice.IntN(len(clients))
		sql, savepoints[i] = randomStatement(dice, i, savepoints[i])
		clients[i](sql)
		if dice.IntN(3) == 0 { // otherwise the server may see a rollback before it has sent the rows
			p.Must(p.confirm())
		}
	}
	for _, run := range clients {
		run("COMMIT")
	}
	p.storeHasItsRows()
}

func TestUnreportedRollbacks(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	p := newPrimary(t)
	p.receive(p)
	run, rows := p.client("on"), fmt.Sprintf(spilled, 0)
	for _, c := range []struct {
		sent, then string
		commits    int64
	}{
		{rows, "ROLLBACK TO a", 0}, // the next transaction relies on the table's description in this one
		{rows + "; SAVEPOINT b; " + rows, "ROLLBACK TO b", 1},
		{"SAVEPOINT b; " + rows, "RELEASE b; ROLLBACK TO a; INSERT INTO doc DEFAULT VALUES", 1},
		{"TRUNCATE doc; ALTER TABLE doc ADD gone int; " + rows, "ROLLBACK TO a; INSERT INTO doc DEFAULT VALUES", 1},
	} {
		before, _ := p.store.Commits()
		run("BEGIN; SAVEPOINT a; " + c.sent)
		p.Must(p.confirm())
		run(c.then + "; COMMIT")
		if after, _ := p.store.Commits(); after-before != c.commits {
			t.Errorf("%d commits were stored, want %d", after-before, c.commits)
		}
		run("INSERT INTO doc DEFAULT VALUES")
		p.storeHasItsRows()
	}
}

func TestAnotherServerCannotVouchForASavepoint(t *testing.T) {
	t.Parallel()
	p, other := newPrimary(t), newPrimary(t)
	other.Exec("n1", "DO $$ BEGIN FOR i IN 1..50 LOOP PERFORM pg_current_xact_id(); COMMIT; END LOOP; END $$")
	p.client("local")("BEGIN; SAVEPOINT a; " + fmt.Sprintf(spilled, 0) + "; COMMIT")
	p.receive(other)
	if err := p.confirm(); err == nil || len(p.stored()) > 0 {
		t.Errorf("the transaction was stored or confirmed: %v", err)
	}
}

// PostgreSQL streams the last row without its new column.
func TestRowsOfAnOutdatedDefinitionAreNotConfirmed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for name, afterwards := range map[string]string{
		"migration in the stream":     "SELECT",
		"migration before the stream": "SELECT pg_replication_slot_advance('s', pg_current_wal_flush_lsn())",
	} {
		t.Run(name, func(t *testing.T) {
			p := newPrimary(t)
			run := p.client("local")
			run("BEGIN; SAVEPOINT a; INSERT INTO doc DEFAULT VALUES")
			p.Exec("n1", migration)
			p.Exec("n1", afterwards)
			run("INSERT INTO doc (client) SELECT generate_series(1, 20000); ROLLBACK TO a")
			run("INSERT INTO other VALUES (1, 42); INSERT INTO doc DEFAULT VALUES; COMMIT")
			p.receive(p)
			err := p.confirm()
			if fault, ok := errors.AsType[*topology.Fault](err); !ok || fault.Code != "store_failed" || len(p.stored()) > 0 {
				t.Errorf("the transaction was stored or confirmed: %v", err)
			}
		})
	}
}

func TestMigrationBesideStreamedTransactionsIsConfirmed(t *testing.T) {
	t.Parallel()
	p := newPrimary(t)
	p.receive(p)
	idle, busy := p.client("on"), p.client("on")
	idle("BEGIN; " + fmt.Sprintf(spilled, 0))
	busy("BEGIN; " + fmt.Sprintf(spilled, 1) + "; INSERT INTO doc DEFAULT VALUES")
	p.Must(p.confirm())
	p.Exec("n1", migration)
	idle("INSERT INTO other VALUES (1, 42); COMMIT")
	busy("INSERT INTO other VALUES (2, 42); COMMIT")
	p.storeHasItsRows()
}
