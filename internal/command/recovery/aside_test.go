package recovery_test

import (
	"fmt"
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
		{"inserted meanwhile", func(l *lab) { insertedMeanwhile(l, 0) }},
		{"inserted again and again", func(l *lab) { insertedMeanwhile(l, 4) }},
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

// insertedMeanwhile has clients of n2 commit orders while Healer inserts those of n1 with the same keys. Only the last
// key is from the sequence, and needs a question.
func insertedMeanwhile(l *lab, before int) {
	backlog := []string{"n1: INSERT INTO kv VALUES (1, 'n1')", "n2: INSERT INTO kv VALUES (1, 'n2')"}
	var commits []func()
	want := "orders: (1,n2)(101,n1)"
	for k := 201; k <= 200+before; k++ {
		commits = append(commits, l.commitWhenAwaited("n2", fmt.Sprintf("INSERT INTO orders VALUES (%d, 'n2')", k)))
		backlog = append(backlog, fmt.Sprintf("n1: INSERT INTO orders VALUES (%d, 'n1')", k))
		want += fmt.Sprintf("(%d,n2)", k)
	}
	commits = append(commits, l.commitWhenAwaited("n2", "INSERT INTO orders (v) VALUES ('n2')"))
	l.concurrently(append(backlog,
		"n1: INSERT INTO orders VALUES (300, 'first'); DELETE FROM orders WHERE k = 300; INSERT INTO orders VALUES (300, 'second')",
		"n1: INSERT INTO orders (v) VALUES ('n1'); INSERT INTO lines VALUES (1, 1)")...)
	l.healer(1, "link heal --yes", "public.orders with (k)=(1)")
	for _, wait := range commits {
		wait()
	}
	if got := l.Text("n2", "SELECT count(*)::text FROM lines"); got != "0" {
		l.Fatal("the order of n2 has got the line of n1's")
	}
	l.commit("n1: UPDATE orders SET k = 101 WHERE k = 1")
	l.healer(0, "link heal --yes")
	l.has(want+"(300,second)", "lines: (1,101)")
}
