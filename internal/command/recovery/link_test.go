package recovery_test

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"healer/internal/data/carry/apply"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
	"healer/topology"
)

func newLinkLab(t *testing.T) *lab {
	t.Helper()
	return newLimitedLab(t,
		"CREATE TABLE kv (k int PRIMARY KEY, v text, big text)", "ALTER TABLE kv ALTER big SET STORAGE EXTERNAL",
		"CREATE TABLE log (k int, v text)",
		"CREATE TABLE users (k int PRIMARY KEY, v text, gone bool)", "CREATE UNIQUE INDEX mail ON users (lower(v)) WHERE gone IS NULL",
		"CREATE TABLE parted (k int PRIMARY KEY, v text, zone int) PARTITION BY RANGE (k)", "CREATE TABLE part PARTITION OF parted DEFAULT",
		"CREATE UNIQUE INDEX only_here ON part (v, zone) NULLS NOT DISTINCT",
		"CREATE TABLE orders (k int PRIMARY KEY, v text UNIQUE)", "CREATE TABLE lines (k int PRIMARY KEY, v int REFERENCES orders ON UPDATE CASCADE)",
	)
}

// newLimitedLab is a mesh on which commands have only the role of `healer grants`.
func newLimitedLab(t *testing.T, schema ...string) *lab {
	t.Helper()
	l := newLabWith(t, localpg.Options{Schema: schema})
	for _, s := range grants.Statements("healer") {
		l.Everywhere(s.SQL)
	}
	file, err := os.ReadFile(l.file)
	l.Must(err)
	limited := regexp.MustCompile(`user=\w+`).ReplaceAll(file, []byte("user=healer"))
	if string(limited) == string(file) {
		t.Fatalf("no user in\n%s", file)
	}
	l.Must(os.WriteFile(l.file, limited, 0o600))
	return l
}

func (l *lab) subscriptions(alter string) {
	l.Helper()
	for _, to := range l.Mesh.Names() {
		for _, from := range l.Mesh.Names() {
			if from != to {
				l.Exec(to, "ALTER SUBSCRIPTION "+localpg.SubscriptionName(to, from)+" "+alter)
			}
		}
	}
}

// commit runs transactions, each given as "node: SQL", in order.
func (l *lab) commit(all ...string) {
	l.Helper()
	for _, one := range all {
		node, sql, _ := strings.Cut(one, ": ")
		l.Exec(node, sql)
	}
}

// concurrently commits them while no node receives anything.
func (l *lab) concurrently(all ...string) {
	l.Helper()
	l.CaughtUp()
	l.subscriptions("DISABLE")
	l.soonEverywhere("SELECT count(pid)::text FROM pg_stat_subscription", "0")
	l.commit(all...)
	l.subscriptions("ENABLE")
}

// commitWhenAwaited runs SQL in a transaction that commits once another session waits for it. The result waits for that.
func (l *lab) commitWhenAwaited(node, sql string) func() {
	l.Helper()
	client, err := l.Mesh.Node(node).Connect(l.Context())
	l.Must(err)
	l.Cleanup(func() { _ = client.Close(l.Context()) })
	l.Must(client.PgConn().Exec(l.Context(), "BEGIN; "+sql).Close())
	commit := client.PgConn().Exec(l.Context(), `DO $$BEGIN
		WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP PERFORM pg_sleep(0.01); END LOOP;
	END$$; COMMIT`)
	return func() { l.Must(commit.Close()) }
}

func (l *lab) soonEverywhere(sql, want string) {
	l.Helper()
	pgtest.Eventually(l.T, time.Minute, sql, func() error {
		for _, n := range l.Mesh.Names() {
			if got := l.Text(n, sql); got != want {
				return fmt.Errorf("%s has %q, want %q", n, got, want)
			}
		}
		return nil
	})
}

// healed checks that all links deliver, that no mark is left, and the rows of tables; then it empties these.
func (l *lab) healed(tables map[string]string) {
	l.Helper()
	l.soonEverywhere("SELECT coalesce(string_agg(roname, ' '), '') FROM pg_replication_origin WHERE roname ~ '^healer:(link|owed|duplicate)'", "")
	l.CaughtUp()
	for table, want := range tables {
		for _, n := range l.Mesh.Names() {
			if got := l.Text(n, "SELECT coalesce(string_agg(k || '=' || v, ' ' ORDER BY k), '') FROM "+table); got != want {
				l.Errorf("%s on %s:\n got %s\nwant %s", table, n, got, want)
			}
		}
	}
	l.commit("n1: TRUNCATE kv, log, users, parted, orders, lines")
	l.CaughtUp()
}

func TestLinkHeal(t *testing.T) {
	t.Parallel()
	shared := newLinkLab(t)
	shared.healer(0, "link heal --yes", "no link is stopped")
	for i, c := range []struct {
		name string
		run  func(*lab)
	}{
		{"keys", duplicateKeys},
		{"unique values", duplicateValues},
		{"referenced key", referencedKey},
		{"referenced value", referencedValue},
		{"a child is being added", childInOpenTransaction},
		{"a child of another owner", childOfAnotherOwner},
		{"burst", duplicateBurst},
		{"killed", killedWhileSettling},
		{"partitions and disable_on_error", haltedPartitions},
	} {
		passed := t.Run(c.name, func(t *testing.T) {
			if i > 0 {
				pgtest.Exhaustive(t)
			}
			c.run(&lab{Lab: shared.For(t), file: shared.file})
		})
		if !passed {
			return // its links may still be stopped
		}
	}
}

func duplicateKeys(l *lab) {
	l.concurrently(
		"n1: INSERT INTO log VALUES (1, 'before'); INSERT INTO kv VALUES (1, 'loser'); INSERT INTO log VALUES (2, 'after')", "n2: INSERT INTO kv VALUES (1, 'n2')",
		// The last write counts, and brings the value that its UPDATE does not send.
		"n1: INSERT INTO kv VALUES (2, 'n1', repeat('1', 9000))", "n2: INSERT INTO kv VALUES (2, 'n2', repeat('2', 9000))", "n1: UPDATE kv SET v = 'updated' WHERE k = 2",
		// Who deletes a row, or changes its key, does not mean the other node's.
		"n1: INSERT INTO kv VALUES (3, 'n1')", "n2: INSERT INTO kv VALUES (3, 'n2')", "n1: UPDATE kv SET v = 'x' WHERE k = 3", "n1: DELETE FROM kv WHERE k = 3",
		"n1: INSERT INTO kv VALUES (4, 'n1')", "n2: INSERT INTO kv VALUES (4, 'n2')", "n2: DELETE FROM kv WHERE k = 4",
		"n1: INSERT INTO kv VALUES (5, 'moved')", "n2: INSERT INTO kv VALUES (5, 'n2')", "n1: UPDATE kv SET k = 50 WHERE k = 5",
		"n2: INSERT INTO kv VALUES (6, 'n2')", "n3: INSERT INTO kv VALUES (6, 'n3')", "n1: INSERT INTO kv VALUES (6, 'n1')",
	)
	l.healer(0, "link heal --dry-run", "n1 -> n2 (duplicate_key): n2 already has a row in table public.kv with (k)=(1)")
	if got := l.Text("n1", "SELECT v FROM kv WHERE k = 1"); got != "loser" {
		l.Errorf("a dry run has written %q", got)
	}
	out := l.healer(0, "link heal --yes", "healed")
	id := regexp.MustCompile(`repairs show (\S+)`).FindStringSubmatch(out)
	if id == nil {
		l.Fatalf("nothing was saved:\n%s", out)
	}
	l.soonEverywhere("SELECT string_agg(k || '=' || v || coalesce(left(big, 1), ''), ' ' ORDER BY k) FROM kv", "1=n2 2=updated1 3=n2 4=n1 5=n2 6=n1 50=moved")
	l.healer(0, "repairs undo "+id[1])
	l.healed(map[string]string{"kv WHERE k IN (1, 3, 4, 5)": "1=loser 3=n2 4=n1 5=n2", "log": "1=before 2=after"})
}

func duplicateValues(l *lab) {
	l.commit("n3: INSERT INTO users VALUES (7, 'g'), (8, 'h')", "n3: INSERT INTO users VALUES (9, 'a', true)")
	l.concurrently(
		"n1: INSERT INTO users VALUES (1, 'A'); INSERT INTO log VALUES (1, 'with it')", "n2: INSERT INTO users VALUES (2, 'a')",
		// These no longer collide.
		"n2: INSERT INTO users VALUES (3, 'b')", "n1: INSERT INTO users VALUES (4, 'b')", "n1: UPDATE users SET v = 'c' WHERE k = 4",
		"n1: INSERT INTO users VALUES (5, 'd')", "n2: INSERT INTO users VALUES (6, 'd')", "n2: DELETE FROM users WHERE k = 6",
		// An old row that loses gets its old value back.
		"n1: UPDATE users SET v = 'i' WHERE k = 7", "n2: UPDATE users SET v = 'i' WHERE k = 8",
	)
	l.healer(0, "link heal --yes", "public.users with (lower(v))=(a)")
	l.healed(map[string]string{"users": "2=a 3=b 4=c 5=d 7=g 8=i 9=a", "log": "1=with it"})
}

func referencedKey(l *lab) {
	l.concurrently("n1: INSERT INTO orders VALUES (1, 'n1')", "n1: INSERT INTO lines VALUES (1, 1)", "n2: INSERT INTO orders VALUES (1, 'n2')")
	l.healer(1, "link heal --yes", "public.orders with (k)=(1)", "rows of public.lines on n1 reference", "--keep n1")
	if got := l.Text("n1", "SELECT v FROM orders") + l.Text("n2", "SELECT v FROM orders"); got != "n1n2" {
		l.Errorf("the orders are %q before anybody has chosen", got)
	}
	// A rejoin of n1 would hold this lock while it waits for the link.
	rejoin, err := l.Mesh.Node("n2").Connect(l.Context())
	l.Must(err)
	defer rejoin.Close(l.Context())
	l.Must(apply.KeepOut(l.Context(), rejoin.PgConn(), "n2", "n1"))
	l.healer(64, "link heal --yes --keep=", "--keep is missing")
	// An agent's attempt has the lock, and ends when the command has been refused it once.
	agent, err := l.Mesh.Node("n1").Connect(l.Context())
	l.Must(err)
	defer agent.Close(l.Context())
	_, err = agent.Exec(l.Context(), "SELECT pg_advisory_lock($1)", topology.RecoveryLock("duplicate keys"))
	l.Must(err)
	l.hear = func(said string) {
		if strings.Contains(said, "waiting:") {
			_ = agent.Close(l.Context())
		}
	}
	l.healer(0, "link heal --yes --keep n1", "waiting: n1: another Healer agent or command is already resolving duplicate rows", "healed")
	l.healed(map[string]string{"orders": "1=n1", "lines": "1=1"})
}

func referencedValue(l *lab) {
	l.concurrently("n1: INSERT INTO orders VALUES (1, 'a'); INSERT INTO lines VALUES (1, 1)", "n2: INSERT INTO orders VALUES (2, 'a')")
	l.healer(1, "link heal --yes", "both have (v)=(a)", "rows of public.lines on n1 reference")
	l.soonEverywhere("SELECT count(*)::text FROM pg_replication_origin WHERE roname ~ '^healer:duplicate'", "0")
	l.healer(0, "link heal --dry-run --keep n2", "both have (v)=(a): the second stays, and gets the rows that reference the first")
	l.healer(0, "link heal --yes --keep n2")
	l.healed(map[string]string{"orders": "2=a", "lines": "1=2"})
}

// childInOpenTransaction commits the first line of the losing order once Healer waits for it.
func childInOpenTransaction(l *lab) {
	l.concurrently("n1: INSERT INTO orders VALUES (1, 'a')", "n2: INSERT INTO orders VALUES (2, 'a')")
	committed := l.commitWhenAwaited("n1", "INSERT INTO lines VALUES (1, 1)")
	l.healer(1, "link heal --yes", "rows of public.lines", "on n1")
	committed()
	l.commit("n2: UPDATE orders SET v = 'b' WHERE k = 2")
	l.healer(0, "link heal --yes")
	l.healed(map[string]string{"orders": "1=a 2=b", "lines": "1=1"})
}

// childOfAnotherOwner has a table that is not replicated, which the role may read only as far as it was granted.
func childOfAnotherOwner(l *lab) {
	l.Everywhere(`CREATE ROLE other; CREATE SCHEMA other AUTHORIZATION other CREATE UNLOGGED TABLE notes (k int, secret text);
		ALTER TABLE other.notes ADD FOREIGN KEY (k) REFERENCES orders`)
	for _, s := range grants.Statements("healer") {
		l.Everywhere(s.SQL)
	}
	if l.Text("n1", "SELECT has_column_privilege('healer', 'other.notes', 'secret', 'SELECT')::text") != "false" {
		l.Error("the role may read more than the foreign key")
	}
	l.concurrently("n1: INSERT INTO orders VALUES (1, 'a')", "n2: INSERT INTO orders VALUES (2, 'b')", "n2: UPDATE orders SET v = 'a'")
	l.healer(0, "link heal --yes")
	l.Everywhere("DROP SCHEMA other CASCADE")
	l.healed(map[string]string{"orders": "2=a"})
}

func duplicateBurst(l *lab) {
	each := func(node, insert string) string {
		return node + ": DO $$BEGIN FOR i IN 1..1000 LOOP " + insert + "; COMMIT; END LOOP; END$$"
	}
	l.concurrently(each("n1", "INSERT INTO kv VALUES (i, 'n1')"), each("n2", "INSERT INTO kv VALUES (i, 'n2')"))
	l.Log(l.healer(0, "link heal --yes"))
	l.healed(map[string]string{"(SELECT count(*) k, v FROM kv GROUP BY v) t": "1000=n2"})
}

// killedWhileSettling ends the applying session in every other COMMIT. That is the worst moment: PostgreSQL has
// moved the progress, but aborts the transaction.
func killedWhileSettling(l *lab) {
	l.Everywhere(`CREATE SEQUENCE commits;
		CREATE FUNCTION die() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
			IF session_user = 'healer' AND nextval('public.commits') % 2 = 1 THEN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(10); END IF;
			RETURN NULL;
		END$$;
		CREATE CONSTRAINT TRIGGER die AFTER INSERT ON log INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION die();
		ALTER TABLE log ENABLE REPLICA TRIGGER die`)
	defer l.Everywhere("DROP TRIGGER die ON log")
	l.concurrently(
		"n2: INSERT INTO kv VALUES (1, 'n2'), (2, 'n2'); INSERT INTO users VALUES (2, 'a')",
		"n1: INSERT INTO kv VALUES (1, 'n1'), (2, 'n1'); INSERT INTO users VALUES (1, 'a'); INSERT INTO log VALUES (1, 'once')",
		"n1: DELETE FROM kv WHERE k = 2; UPDATE users SET v = 'b'; INSERT INTO log VALUES (2, 'once')",
	)
	l.healer(0, "link heal --yes")
	if got := l.Text("n2", "SELECT last_value::text FROM commits"); got != "4" {
		l.Errorf("%s commits were tried on n2, want two for each transaction", got)
	}
	l.healed(map[string]string{"kv": "1=n1 2=n2", "users": "1=b 2=a", "log": "1=once 2=once"})
}

func haltedPartitions(l *lab) {
	l.Everywhere("ALTER PUBLICATION " + l.Text("n1", "SELECT subpublications[1] FROM pg_subscription LIMIT 1") + " SET (publish_via_partition_root)")
	l.subscriptions("REFRESH PUBLICATION WITH (copy_data = false)")
	l.subscriptions("SET (disable_on_error)")
	l.concurrently("n1: INSERT INTO parted VALUES (1, 'a'), (3, 'n1')", "n2: INSERT INTO parted VALUES (2, 'a'), (3, 'n2')")
	l.soonEverywhere("SELECT count(*)::text FROM pg_subscription WHERE NOT subenabled", "1")
	l.healer(0, "link heal --yes", "public.parted with (v, zone)=(a")
	l.healed(map[string]string{"parted": "2=a 3=n2"})
}
