package recovery_test

import (
	"errors"
	"os"
	"sync"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// newQueueing returns a hands-off mesh whose servers convert times by a zone that is not Healer's.
func newQueueing(t *testing.T, extension string) *lab {
	t.Helper()
	l := newLabWith(t, localpg.Options{
		Engine: extension, Conf: map[string]string{"spock.include_ddl_repset": "on", "timezone": "Japan"},
		Schema: []string{`CREATE ROLE migrator; CREATE SCHEMA shop AUTHORIZATION migrator;
			CREATE TABLE kv (k int PRIMARY KEY, a text, b text, price int, at timestamp);
			CREATE TABLE regional (k int PRIMARY KEY, v text);
			CREATE TABLE gone (k int PRIMARY KEY); CREATE TABLE sums (k int PRIMARY KEY, n int NOT NULL)`},
	})
	l.publish()
	file, err := os.ReadFile(l.file)
	l.Must(err)
	l.Must(os.WriteFile(l.file, append(file, "profile: hands_off\n"...), 0o600))
	l.script(`INSERT INTO kv SELECT k, 'a', 'b', k, '1970-01-01 09:00' FROM generate_series(1, 2) k`, "n1")
	l.CaughtUp()
	return l
}

// publish gives the nodes the publications that their agents would, where their own do not have all rows.
func (l *lab) publish() {
	l.Helper()
	l.withEngine(func(e *engine.Engine, node string) {
		_, err := e.EnsurePublication(l.Context(), node)
		l.Must(err)
	})
	l.Eventually("the source's slot is younger than its publications", func() error {
		slot := topology.RecoverySlotName("app", "n2", "n3")
		l.Exec("n2", `CHECKPOINT`)
		l.Exec("n2", `SELECT pg_replication_slot_advance($1, pg_current_wal_flush_lsn())`, slot)
		if pgtest.Value[bool](l.Lab, "n2", `SELECT EXISTS (SELECT FROM pg_replication_slots, pg_publication p
			WHERE slot_name = $1 AND age(p.xmin) <= age(catalog_xmin))`, slot) {
			return errors.New("not yet")
		}
		return nil
	})
}

// migrate loses n1 after migrations that only n2 has received, and recovers them, with a failure half way. ddl makes
// the engine replicate statements, and enrol returns those that add a new table to a replication set.
func (l *lab) migrate(ddl, enrol func(string) string, more ...string) {
	l.Helper()
	l.script(`CREATE VIEW obstacle AS TABLE gone`, "n3")
	l.lose(append([]string{
		`UPDATE kv SET a = 'x' WHERE k = 1; INSERT INTO gone VALUES (1)`,
		ddl(`ALTER TABLE public.kv ADD c text`) + `UPDATE kv SET c = upper(a);` +
			ddl(`ALTER TABLE public.kv ALTER c SET NOT NULL`),
		ddl(`CREATE TABLE public.fresh (k int PRIMARY KEY, v text);`+enrol("public.fresh")) +
			`INSERT INTO fresh VALUES (1, 'a'), (2, 'b')`,
		`DELETE FROM fresh WHERE k = 1; UPDATE fresh SET v = 'c'`,
		ddl(`ALTER TABLE public.kv ALTER price TYPE bigint USING price * 10, ALTER at TYPE timestamptz`),
		`SET session_replication_role = replica;` + // else pglogical demands CASCADE
			ddl(`ALTER TABLE public.kv ALTER price TYPE numeric USING price * 10`) + ddl(`DROP TABLE public.gone`),
		ddl(`ALTER TABLE public.kv RENAME TO interim`) + `INSERT INTO interim VALUES (3, 'y', 'z', 3, NULL, 'Y');` +
			ddl(`ALTER TABLE public.interim RENAME TO kw; ALTER TABLE public.kw DROP a; ALTER TABLE public.kw RENAME b TO a`),
		`UPDATE kw SET a = 'last' WHERE k = 3`,
		`SET ROLE migrator;` + ddl(`CREATE VIEW shop.owned AS SELECT 1`),
		ddl(`SELECT k, a INTO public.copied FROM public.kw`),
	}, more...)...)

	l.healer(1, recoverN1, "cannot run the DDL", "To skip this statement")
	if got := l.Text("n3", `SELECT sum(price)::text FROM kv`); got != "30" {
		l.Fatalf("the prices add up to %s after the transaction that failed, want 30", got)
	}
	l.script(`DROP VIEW obstacle`, "n3")
	l.healer(0, recoverN1, ": verified after")

	l.script(`INSERT INTO fresh VALUES (3, 'n3')`, "n3")
	l.CaughtUp("n3", "n2") // which would stop at DDL that was sent on
	l.wantRows(`(SELECT k, a, c, price, date_part('epoch', at) FROM kw)`, "(1,b,X,100,0) (2,b,A,200,0) (3,last,Y,3,)")
	l.wantRows("fresh", "(2,c) (3,n3)")
	l.wantRows("copied", "(1,b) (2,b) (3,last)")
	owner := "(migrator)"
	if l.Text("n2", `SELECT coalesce(min(extversion), '') FROM pg_extension WHERE extname = 'spock'`) >= "6" {
		owner = "(postgres)" // it queues automatic DDL in the name of the bootstrap superuser
	}
	l.wantRows(`(SELECT viewowner FROM pg_views WHERE viewname = 'owned')`, owner)
	for _, sql := range []string{
		`SELECT string_agg(concat(role, message_type, message), ' ' ORDER BY message::text)
			FROM ` + l.Mesh.Engine() + `.queue`,
		`SELECT string_agg(concat(relname, set_name), ' ' ORDER BY relname) FROM ` + l.Mesh.Engine() + `.tables`,
	} {
		if want, got := l.Text("n2", sql), l.Text("n3", sql); got != want {
			l.Errorf("the replay has left\n%s\nbut the apply worker\n%s", got, want)
		}
	}
}

func TestPglogicalDDLIsReplayed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newQueueing(t, localpg.Pglogical)
	l.script(`GRANT USAGE ON SCHEMA pglogical TO migrator`, "n1")
	ddl := func(sql string) string {
		return `SELECT pglogical.replicate_ddl_command(` + postgres.Literal(sql) + `);`
	}
	enrol := func(table string) string {
		return `SELECT pglogical.replication_set_add_table('default', '` + table + `')`
	}
	l.script(`SELECT pglogical.replication_set_remove_table('default', 'regional');
		SELECT pglogical.replication_set_add_table('default', 'regional', row_filter := 'k > 0')`, "n1", "n2", "n3")
	l.script(`INSERT INTO regional VALUES (-1, 'stays on n2')`, "n2")
	l.migrate(ddl, enrol,
		`INSERT INTO regional VALUES (1, 'a');`+ddl(`ALTER TABLE public.regional RENAME v TO w`),
		ddl(`CREATE SEQUENCE public.ticket; SELECT pglogical.replication_set_add_sequence('default', 'public.ticket')`)+
			`SELECT setval('ticket', 500); SELECT pglogical.synchronize_sequence('ticket')`,
		ddl(`INSERT INTO public.sums VALUES (1, 1); UPDATE public.sums SET n = n + 1 -- once`))
	if got := l.Text("n3", `SELECT string_agg(w, ', ') FROM regional`); got != "a" {
		t.Errorf("n3 has %q of the filtered table", got)
	}
	l.wantRows(`(SELECT last_value >= 500 FROM ticket)`, "(t)")
	l.wantRows("sums", "(1,2)")
}

func TestSpockDDLIsReplayed(t *testing.T) {
	t.Parallel()
	l := newQueueing(t, localpg.Spock)
	ddl := func(sql string) string { return `SET spock.enable_ddl_replication = on; ` + sql + `;` }
	l.migrate(ddl, func(string) string { return "" },
		`SET search_path = shop;`+ddl(`CREATE TABLE parted (k int PRIMARY KEY) PARTITION BY LIST (k);
			CREATE TABLE part PARTITION OF parted DEFAULT`)+`INSERT INTO parted VALUES (1)`,
		`SELECT spock.replicate_ddl('ALTER TABLE shop.parted ADD v int DEFAULT 7 -- by hand')`,
		ddl(`CREATE TABLE log AS SELECT 1 AS n`)+`INSERT INTO log VALUES (1)`,
		ddl(`CREATE TABLE staged (n int); INSERT INTO staged VALUES (5); CREATE TABLE kept AS TABLE staged; DROP TABLE staged`),
		ddl(`CREATE SCHEMA later`), ddl(`CREATE EXTENSION citext`), ddl(`DROP EXTENSION citext`),
		`INSERT INTO sums VALUES (1, 1)`,
		ddl(`ALTER TABLE sums ALTER n SET (log_old_value = true, delta_apply_function = spock.delta_apply)`),
		`UPDATE sums SET n = n + 1`)
	l.wantRows("shop.parted", "(1,7)")
	l.wantRows("log", "(1) (1)")
	l.wantRows("kept", "(5)")
	l.wantRows("sums", "(1,2)")
}

func TestSpockRowsAreConvertedOnce(t *testing.T) {
	t.Parallel()
	l := newQueueing(t, localpg.Spock)
	l.lose(`SET spock.enable_ddl_replication = on; ALTER TABLE kv ALTER price TYPE int USING price * 100`)
	l.script(`INSERT INTO kv (k, price) VALUES (3, 300)`, "n2")
	l.script(`INSERT INTO kv (k, price) VALUES (4, 4)`, "n3")
	l.CaughtUp("n2", "n3")
	l.healer(0, recoverN1, ": verified after")
	l.wantRows(`(SELECT price FROM kv)`, "(100) (200) (300) (400)")
}

func TestConvertedTableWithAFilterIsNotCalledVerified(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newQueueing(t, localpg.Pglogical)
	l.script(`SELECT pglogical.replication_set_remove_table('default', 'kv');
		SELECT pglogical.replication_set_add_table('default', 'kv', row_filter := 'k > 0')`, "n1", "n2", "n3")
	l.lose(`SELECT pglogical.replicate_ddl_command('ALTER TABLE public.kv ALTER price TYPE int USING price * 100')`)
	l.script(`INSERT INTO kv (k, price) VALUES (3, 300), (-1, 7)`, "n2")
	l.CaughtUp("n2", "n3")
	l.healer(2, recoverN1, "public.kv has yet to be compared")
	const prices = `SELECT string_agg(price::text, ' ' ORDER BY k) FROM kv`
	l.healer(0, "verify --repair --yes --between n2,n3")
	for node, want := range map[string]string{"n2": "7 100 200 300", "n3": "100 200 300"} {
		if got := l.Text(node, prices); got != want {
			l.Errorf("%s has the prices %s, want %s", node, got, want)
		}
	}
}

// The client commits after the replay has read the row, so only its statements can notice that.
func TestSpockSumIsAddedToARowThatAClientWritesMeanwhile(t *testing.T) {
	t.Parallel()
	l := newLabWith(t, localpg.Options{Engine: localpg.Spock, Schema: []string{`
		CREATE TABLE purse (id int PRIMARY KEY, coins int NOT NULL, note text);
		ALTER TABLE purse ALTER coins SET (log_old_value = true, delta_apply_function = spock.delta_apply)`}})
	l.script(`INSERT INTO purse VALUES (1, 100, 'first')`, "n1")
	l.CaughtUp()
	l.lose(`UPDATE purse SET coins = coins + 10, note = 'old'`, `UPDATE purse SET coins = coins + 20, note = 'still old'`)
	client, err := l.Mesh.Node("n3").Connect(t.Context())
	l.Must(err)
	defer func() { l.Must(client.Close(t.Context())) }()
	l.Must(client.PgConn().Exec(t.Context(), `BEGIN; UPDATE purse SET coins = coins + 5, note = 'new'`).Close())
	var recovery sync.WaitGroup
	recovery.Go(func() { l.healer(0, recoverN1, ": verified after", " 0 differed") })
	l.Eventually("the replay waits for the row", func() error {
		if !pgtest.Value[bool](l.Lab, "n3", `SELECT EXISTS (SELECT FROM pg_locks WHERE NOT granted)`) {
			return errors.New("nobody waits")
		}
		return nil
	})
	l.Must(client.PgConn().Exec(t.Context(), `COMMIT`).Close())
	recovery.Wait()
	l.wantRows("purse", "(1,135,new)")
}
