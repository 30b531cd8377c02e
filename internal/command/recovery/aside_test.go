package recovery_test

import (
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

// A change of the provider must reach its own row, and never another one that has the same key.
func TestChangesReachTheirOwnRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	shared := newLimitedLab(t, `
		CREATE TABLE kv (k int PRIMARY KEY, v text); CREATE TABLE log (k int, v text);
		CREATE TABLE orders (k serial PRIMARY KEY, v text); CREATE TABLE invoices (k serial PRIMARY KEY, v text);
		CREATE TABLE lines (k int PRIMARY KEY, v int REFERENCES orders ON UPDATE CASCADE)`)
	for _, c := range []struct {
		name string
		run  func(*lab)
	}{
		{"deleted after a retry", deletedAfterARetry},
	} {
		if !t.Run(c.name, func(t *testing.T) {
			l := &lab{Lab: shared.For(t), file: shared.file}
			l.Everywhere("ALTER SEQUENCE orders_k_seq RESTART; ALTER SEQUENCE invoices_k_seq RESTART")
			c.run(l)
			l.soonEverywhere("SELECT coalesce(string_agg(roname, ' '), '') FROM pg_replication_origin WHERE roname ~ '^healer:link'", "")
			l.commit("n1: TRUNCATE kv, orders, invoices, lines")
		}) {
			return // its links may still be stopped
		}
	}
}

// deletedAfterARetry ends the first attempt in the last transaction. The first change of log divides that into two batches.
func deletedAfterARetry(l *lab) {
	l.Exec("n2", `CREATE SEQUENCE tries;
		CREATE FUNCTION die() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
			IF nextval('public.tries') = 1 THEN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(10); END IF;
			RETURN NULL;
		END$$;
		GRANT USAGE ON tries TO PUBLIC;
		CREATE TRIGGER die AFTER INSERT ON log FOR EACH ROW EXECUTE FUNCTION die();
		ALTER TABLE log ENABLE REPLICA TRIGGER die`)
	l.concurrently(
		"n1: INSERT INTO kv VALUES (1, 'n1')", "n2: INSERT INTO kv VALUES (1, 'n2')",
		"n1: INSERT INTO kv VALUES (2, 'new'), (3, 'new'); DELETE FROM kv WHERE k = 3",
		`n1: UPDATE kv SET v = 'updated' WHERE k = 2; INSERT INTO kv VALUES (3, 'again');
			INSERT INTO log VALUES (1, 'once'); DELETE FROM kv WHERE k > 1`,
	)
	l.healer(0, "link heal --yes")
	if got := l.Text("n2", "SELECT last_value::text FROM tries"); got != "2" {
		l.Errorf("the transaction was tried %s times on n2, want twice", got)
	}
	l.has("kv: (1,n2)", "log: (1,once)")
}
