package recovery_test

import (
	"fmt"
	"strings"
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
		{"inserted meanwhile", func(l *lab) { insertedMeanwhile(l, 1, 0) }},
		{"inserted again and again", func(l *lab) { insertedMeanwhile(l, 2, 4) }},
		{"second answer on the provider", func(l *lab) { twoQuestions(l, 3, "n1", "(3,n2)(903,n1)") }},
		{"second answer on the subscriber", func(l *lab) { twoQuestions(l, 4, "n2", "(4,n1)(904,n2)") }},
	} {
		if !t.Run(c.name, func(t *testing.T) {
			l := &lab{Lab: shared.For(t), file: shared.file}
			c.run(l)
			l.soonEverywhere("SELECT coalesce(string_agg(roname, ' '), '') FROM pg_replication_origin WHERE roname ~ '^healer:link'", "")
			l.commit("n1: DELETE FROM kv; DELETE FROM lines; DELETE FROM orders; DELETE FROM invoices")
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

// numberNext has the sequences of all nodes give k next. Each case takes another, and none truncates: a key that
// another row may have had before shows no shared number.
func numberNext(l *lab, k int) {
	l.Everywhere(fmt.Sprintf("ALTER SEQUENCE orders_k_seq RESTART %d; ALTER SEQUENCE invoices_k_seq RESTART %[1]d", k))
}

// insertedMeanwhile has clients of n2 commit orders while Healer inserts those of n1 with the same keys. Only the last
// key is from the sequence, and needs a question.
func insertedMeanwhile(l *lab, k, before int) {
	numberNext(l, k)
	backlog := []string{"n1: INSERT INTO kv VALUES (1, 'n1')", "n2: INSERT INTO kv VALUES (1, 'n2')"}
	var commits []func()
	want := fmt.Sprintf("orders: (%d,n2)", k)
	for other := 201; other <= 200+before; other++ {
		commits = append(commits, l.commitWhenAwaited("n2", fmt.Sprintf("INSERT INTO orders VALUES (%d, 'n2')", other)))
		backlog = append(backlog, fmt.Sprintf("n1: INSERT INTO orders VALUES (%d, 'n1')", other))
		want += fmt.Sprintf("(%d,n2)", other)
	}
	commits = append(commits, l.commitWhenAwaited("n2", "INSERT INTO orders (v) VALUES ('n2')"))
	l.concurrently(append(backlog,
		"n1: INSERT INTO orders VALUES (300, 'first'); DELETE FROM orders WHERE k = 300; INSERT INTO orders VALUES (300, 'second')",
		"n1: INSERT INTO orders (v) VALUES ('n1'); INSERT INTO lines VALUES (1, currval('orders_k_seq'))")...)
	l.healer(1, "link heal --yes", "different rows of public.orders")
	for _, wait := range commits {
		wait()
	}
	if got := l.Text("n2", "SELECT count(*)::text FROM lines"); got != "0" {
		l.Fatal("the order of n2 has got the line of n1's")
	}
	l.commit("n1: UPDATE orders SET k = 900 WHERE k < 100")
	l.healer(0, "link heal --yes")
	l.has(want+"(300,second)(900,n1)", "lines: (1,900)")
}

// twoQuestions has the link from n1 to n2 get past one question and stop at the next, with the first answer still in its backlog.
func twoQuestions(l *lab, k int, renumbers, invoices string) {
	numberNext(l, k)
	l.concurrently(
		"n1: INSERT INTO orders (v) VALUES ('n1')", "n2: INSERT INTO orders (v) VALUES ('n2')",
		"n1: INSERT INTO invoices (v) VALUES ('n1')", "n2: INSERT INTO invoices (v) VALUES ('n2')",
	)
	l.healer(1, "link heal --yes", "different rows of public.orders")
	l.commit("n1: UPDATE orders SET k = k + 900")
	l.Eventually("the link has reached the next question", func() error { // a plan has only those seen to fail
		l.healer(1, "link heal --yes", "different rows of public.invoices")
		plan := l.healer(0, "link heal --dry-run")
		if !strings.Contains(plan, "n1 -> n2 (duplicate_key): n2 already has a row in table public.invoices") {
			return fmt.Errorf("the plan is:\n%s", plan)
		}
		return nil
	})
	l.healer(1, "link heal --yes", "different rows of public.invoices")
	l.commit(renumbers + ": UPDATE invoices SET k = k + 900")
	l.healer(0, "link heal --yes")
	l.has(fmt.Sprintf("orders: (%d,n2)(%d,n1)", k, k+900), "invoices: "+invoices)
}
