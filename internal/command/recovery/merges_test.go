package recovery_test

import (
	"os"
	"strings"
	"testing"

	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

func TestMergesLoseNothing(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	shared := newShop(t)
	shared.keepHistory()
	for _, c := range []struct {
		name string
		run  func(*lab)
	}{
		{"an update of the row that goes", updatedDuringMerge},
		{"an update of the row that was not chosen", updatedDuringChoice},
		{"another value for the row that goes", valueChangedDuringMerge},
		{"another value for the row that stays", valueChangedAfterCrash},
		{"another code for the row that goes", codeChangedDuringMerge},
		{"an update of a row that joins an old one", updatedWhileJoining},
		{"a key that is used again", keyReused},
		{"a code that is used again", codeReused},
		{"a late child and a new code", lateChildOfChangedCode},
		{"a child that collides no more", childChangedDuringMerge},
		{"a deleted child", childDeletedDuringMerge},
		{"a child that was merged without a node", childMergedEarlier},
		{"upserts by a number", upsertsByNumber},
		{"a key that was counted up", countedKey},
		{"one key and two addresses", twoAddresses},
		{"many", manyDuplicates},
	} {
		if !t.Run(c.name, func(t *testing.T) {
			l := &lab{Lab: shared.For(t), file: shared.file}
			c.run(l)
			l.soonEverywhere("SELECT count(*)::text FROM pg_replication_origin WHERE roname ~ '^healer:(link|owed|duplicate)'", "0")
			l.commit("n1: TRUNCATE tags, users, brands CASCADE")
			l.CaughtUp()
		}) {
			return // its links may still be stopped
		}
	}
}

func (l *lab) keepHistory() {
	l.Helper()
	l.withEngine(func(e *engine.Engine, node string) {
		l.Must(e.CreateHistory(l.Context(), node))
		trail, err := e.Trail(l.Context(), node)
		l.Must(err, e.MarkHistory(l.Context(), node, trail.Now))
	})
}

// markMerge leaves the mark by which n1's row 1 of a table is merged into n2's row 2, as an earlier run would have.
func (l *lab) markMerge(table string, state topology.DuplicateState, referenced map[string][2]string) {
	l.Helper()
	d := topology.Duplicate{
		State: state, Table: topology.TableName{Schema: "public", Name: table}, Columns: []string{"id"},
		Keys: [2][]string{{"1"}, {"2"}}, Nodes: [2]string{"n1", "n2"}, Referenced: referenced, Since: 1,
	}
	l.CaughtUp()
	l.withEngine(func(e *engine.Engine, node string) {
		l.Must(e.MarkDuplicates(l.Context(), node, []topology.Duplicate{d}, nil))
	})
}

// duringMerge runs a command, and holds up its merge on n1 at the rows of a table until a client has made a change there.
func (l *lab) duringMerge(table, change, command string) {
	l.Helper()
	client, err := l.Mesh.Node("n1").Connect(l.Context())
	l.Must(err)
	defer client.Close(l.Context())
	l.Must(client.PgConn().Exec(l.Context(), "BEGIN; SET LOCAL statement_timeout = '1min'; SELECT FROM "+table+" FOR KEY SHARE").Close())
	commit := client.PgConn().Exec(l.Context(), `DO $$BEGIN
		WHILE NOT EXISTS (SELECT FROM pg_replication_origin, pg_locks WHERE roname ~ ':merging:' AND NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))
		LOOP PERFORM pg_sleep(0.01); END LOOP;
	END$$; `+change+"; COMMIT")
	l.healer(0, command)
	l.Must(commit.Close())
}

func updatedDuringMerge(l *lab) {
	l.concurrently("n1: INSERT INTO users VALUES (1, 'a', 'new'); INSERT INTO orders VALUES (1, 1)", "n2: INSERT INTO users VALUES (2, 'a', 'new')")
	l.duringMerge("users", "UPDATE users SET name = 'confirmed' WHERE id = 1", "link heal --yes")
	l.has("users: (2,a,confirmed)", "orders: (1,2,,)")
}

func updatedDuringChoice(l *lab) {
	l.concurrently("n1: INSERT INTO users VALUES (1, 'a', 'n1'); INSERT INTO orders VALUES (1, 1)", "n2: INSERT INTO users VALUES (2, 'a', 'n2')")
	l.duringMerge("users", "UPDATE users SET name = 'later' WHERE id = 1", "link heal --yes --keep n2")
	l.has("users: (2,a,n2)", "orders: (1,2,,)")
}

func valueChangedDuringMerge(l *lab) {
	l.concurrently("n1: INSERT INTO users VALUES (1, 'a', 'new'); INSERT INTO orders VALUES (1, 1)", "n2: INSERT INTO users VALUES (2, 'a', 'new')")
	l.duringMerge("users", "UPDATE users SET mail = 'b' WHERE id = 1", "link heal --yes")
	l.has("users: (2,b,new)", "orders: (1,2,,)")
}

// The question only keeps each row on its node until the merge is marked.
func valueChangedAfterCrash(l *lab) {
	l.concurrently(
		"n1: INSERT INTO users VALUES (1, 'a', 'n1'); INSERT INTO orders VALUES (1, 1)", "n2: INSERT INTO users VALUES (2, 'a', 'n2'); INSERT INTO orders VALUES (2, 2)",
	)
	l.healer(1, "link heal --yes", "you have to choose")
	l.markMerge("users", topology.DuplicateMerging, nil)
	l.commit("n2: UPDATE users SET mail = 'c' WHERE id = 2", "n1: INSERT INTO orders VALUES (3, 1)")
	l.healer(0, "link heal --yes")
	l.has("users: (2,c,n2)", "(SELECT id, u FROM orders): (1,2)(2,2)(3,2)")
}

func codeChangedDuringMerge(l *lab) {
	l.concurrently("n1: INSERT INTO brands VALUES (1, 'acme', 'a')", "n2: INSERT INTO brands VALUES (2, 'acme', 'b')")
	l.duringMerge("brands", "UPDATE brands SET code = 'z' WHERE id = 1; INSERT INTO goods VALUES (1, 'z')", "link heal --yes")
	l.has("brands: (2,acme,b)", "goods: (1,b)")
}

func updatedWhileJoining(l *lab) {
	l.commit("n3: INSERT INTO users VALUES (8, 'y', 'x')")
	l.concurrently("n2: UPDATE users SET mail = 'a' WHERE id = 8", "n1: INSERT INTO users VALUES (9, 'a', 'x'); INSERT INTO orders VALUES (1, 9)")
	l.duringMerge("users WHERE id = 9", "UPDATE users SET name = 'confirmed' WHERE id = 9", "link heal --yes")
	l.has("users: (8,a,confirmed)", "orders: (1,8,,)")
}

// The mark has waited for a node that was away, and meanwhile another row has got the key of the one that went.
func keyReused(l *lab) {
	l.commit("n2: INSERT INTO users VALUES (2, 'a', 'n2')")
	l.markMerge("users", topology.DuplicateMerged, nil)
	l.commit("n1: INSERT INTO users VALUES (1, 'b', 'other'); INSERT INTO orders VALUES (1, 1)")
	l.healer(0, "link heal --yes")
	l.has("users: (1,b,other)(2,a,n2)", "orders: (1,1,,)")
}

// n1 still has the row that goes, so it cannot see that another one has got its code.
func codeReused(l *lab) {
	l.markMerge("brands", topology.DuplicateMerged, map[string][2]string{"code": {"a", "b"}})
	l.concurrently(
		"n1: INSERT INTO brands VALUES (1, 'acme', 'a')", "n2: INSERT INTO brands VALUES (2, 'acme', 'b')",
		"n2: INSERT INTO brands VALUES (3, 'other', 'a'); INSERT INTO goods VALUES (5, 'a')",
	)
	l.healer(0, "link heal --yes")
	l.has("brands: (2,acme,b)(3,other,a)", "goods: (5,a)")
}

func lateChildOfChangedCode(l *lab) {
	l.commit("n2: INSERT INTO brands VALUES (2, 'acme', 'c')")
	l.markMerge("brands", topology.DuplicateMerged, map[string][2]string{"code": {"a", "b"}})
	l.commit("n3: SET LOCAL session_replication_role = replica; INSERT INTO goods VALUES (6, 'a')")
	l.healer(0, "link heal --yes")
	l.has("goods: (6,c)")
}

func childChangedDuringMerge(l *lab) {
	l.concurrently(
		"n1: INSERT INTO tags VALUES (1, 'sale'); INSERT INTO links VALUES (1, 1, 1); INSERT INTO notes VALUES (1, 1)",
		"n2: INSERT INTO tags VALUES (2, 'sale'); INSERT INTO links VALUES (2, 1, 2)",
	)
	l.duringMerge("links", "UPDATE links SET post = 9 WHERE id = 1", "link heal --yes")
	l.has("links: (1,9,2)(2,1,2)", "notes: (1,1)")
}

func childDeletedDuringMerge(l *lab) {
	l.concurrently(
		"n1: INSERT INTO tags VALUES (1, 'sale'); INSERT INTO tagged VALUES (1, 1), (2, 1), (3, 1); INSERT INTO pins VALUES (1, 1, 1)",
		"n2: INSERT INTO tags VALUES (2, 'sale'); INSERT INTO tagged VALUES (3, 2)",
	)
	l.duringMerge("tagged", "DELETE FROM pins; DELETE FROM tagged WHERE post IN (1, 3) AND tag = 1", "link heal --yes")
	l.has("tagged: (2,2)(3,2)", "pins: ")
}

// n2 has given a child its new key while n1 was away, and a comparison has since taken the old one from n1.
func childMergedEarlier(l *lab) {
	l.concurrently("n1: INSERT INTO tags VALUES (1, 'sale'); INSERT INTO tagged VALUES (1, 1)", "n2: INSERT INTO tags VALUES (2, 'sale')")
	merge, err := l.Mesh.Node("n2").Connect(l.Context())
	l.Must(err)
	origin := "'" + mark.Repair("n2") + "'"
	l.Must(merge.PgConn().Exec(l.Context(), "SELECT pg_replication_origin_create("+origin+") WHERE pg_replication_origin_oid("+origin+") IS NULL; COMMIT; "+
		"SELECT pg_replication_origin_session_setup("+origin+"); INSERT INTO tagged VALUES (9, 2); COMMIT; SELECT pg_replication_origin_session_reset()").Close(), merge.Close(l.Context()))
	l.healer(0, "link heal --yes")
	l.has("tagged: (1,2)(9,2)")
}

// upsertsByNumber has keys that come from elsewhere, rows that are alike, and a table whose rows are always one thing.
func upsertsByNumber(l *lab) {
	l.commit("n3: INSERT INTO tags VALUES (1, 'old'); INSERT INTO brands VALUES (1)")
	l.concurrently(
		`n1: INSERT INTO users VALUES (4711, 'a', 'n1'), (815, NULL, 'n1'); INSERT INTO orders VALUES (1, 4711), (3, 815);
			INSERT INTO tags VALUES (2, 'sale'); INSERT INTO tagged VALUES (1, 2); INSERT INTO brands VALUES (2, 'n1', 'x'); INSERT INTO goods VALUES (1, 'x')`,
		`n2: INSERT INTO users VALUES (4711, 'a', 'n2'), (815, 'b', 'n2'); INSERT INTO orders VALUES (2, 4711);
			INSERT INTO tags VALUES (2, 'sale'); INSERT INTO tagged VALUES (2, 2); INSERT INTO brands VALUES (2, 'n2', 'x')`,
	)
	l.healer(0, "link heal --yes")
	l.has("users: (4711,a,n2)(815,b,n2)", "(SELECT id, u FROM orders): (1,4711)(2,4711)(3,815)", "tagged: (1,2)(2,2)", "brands: (1,,)(2,n2,x)")
}

func countedKey(l *lab) {
	l.commit("n3: INSERT INTO users VALUES (6, NULL, 'old')")
	l.concurrently(
		"n1: INSERT INTO users SELECT max(id) + 1, NULL, 'ann' FROM users; INSERT INTO orders VALUES (1, 7)",
		"n2: INSERT INTO users SELECT max(id) + 1, NULL, 'bob' FROM users; INSERT INTO orders VALUES (2, 7)",
	)
	l.healer(1, "link heal --yes", "public.users with (id)=(7)", "they differ in name, and their id looks like the next number from a counter")
	l.commit("n1: WITH moved AS (UPDATE users SET id = 70 WHERE id = 7) UPDATE orders SET u = 70 WHERE id = 1")
	l.healer(0, "link heal --yes")
	l.has("users: (6,,old)(7,,bob)(70,,ann)", "(SELECT id, u FROM orders): (1,70)(2,7)")
}

func twoAddresses(l *lab) {
	l.concurrently("n1: INSERT INTO users VALUES (1, 'ann'); INSERT INTO orders VALUES (1, 1)", "n2: INSERT INTO users VALUES (1, 'bob')")
	l.healer(1, "link heal --yes", "they differ in the unique column mail")
	l.healer(0, "link heal --yes --keep n1")
	l.has("users: (1,ann,)", "orders: (1,1,,)")
}

// manyDuplicates has enough of them to be put off in batches: with children, without, and in a table that nothing references.
// Among them are a value that its own transaction frees first, one that is given up again, and an UPDATE, which no batch foresees.
func manyDuplicates(l *lab) {
	each := func(node, statements string) string {
		return node + ": DO $$BEGIN FOR i IN 1..100 LOOP " + statements + "; COMMIT; END LOOP; END$$"
	}
	l.commit("n3: INSERT INTO tags VALUES (900, 'old'), (901, 'older')")
	l.concurrently(
		each("n1", "INSERT INTO tags VALUES (i, i); INSERT INTO tagged VALUES (1, i); INSERT INTO logins VALUES (i, i, 'n1')"),
		each("n2", "INSERT INTO tags VALUES (100 + i, i); INSERT INTO tagged VALUES (2, 100 + i); INSERT INTO logins VALUES (100 + i, i, 'n2')"),
		"n1: INSERT INTO users SELECT i, i, 'n1' FROM generate_series(1, 12) i", "n2: INSERT INTO users SELECT 100 + i, i, 'n2' FROM generate_series(1, 12) i",
		"n1: DELETE FROM tags WHERE id = 900; INSERT INTO tags VALUES (902, 'old')", "n1: UPDATE logins SET mail = 'moved' WHERE id = 50",
		"n2: INSERT INTO users VALUES (300, 'a', 'n2')", "n1: INSERT INTO users VALUES (301, 'b', 'n1')", "n1: UPDATE users SET mail = 'a' WHERE id = 301",
	)
	l.Everywhere("ALTER ROLE healer SET log_statement = 'all'")
	defer l.Everywhere("ALTER ROLE healer RESET log_statement")
	l.healer(0, "link heal --yes")
	l.has("(SELECT count(*), min(id) FROM tags): (102,101)", "(SELECT count(*) FROM tagged JOIN tags ON id = tag): (200)",
		"(SELECT name, count(*) FROM users GROUP BY 1): (n1,1)(n2,12)", "(SELECT name, count(*) FROM logins GROUP BY 1): (n1,1)(n2,100)")
	logged, err := os.ReadFile(l.Mesh.Node("n1").LogFile())
	l.Must(err)
	if alone := strings.Count(string(logged), "SAVEPOINT healer_row"); alone == 0 || alone > 100 {
		l.Errorf("n1 has written %d rows one by one, for over 200 duplicates", alone)
	}
}

// n1 has got the row from the merge, and never its INSERT.
func TestAMergedRowKeepsItsColumns(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLimitedLab(t, shop, "ALTER TABLE users REPLICA IDENTITY FULL")
	file, err := os.ReadFile(l.file)
	l.Must(err)
	l.Must(os.WriteFile(l.file, append(file, "conflicts: {duplicates: merge, by_column: [users]}\n"...), 0o600))
	l.keepHistory()
	l.concurrently("n1: INSERT INTO users VALUES (1, 'a', 'new'); INSERT INTO orders VALUES (1, 1)", "n2: INSERT INTO users VALUES (2, 'a', 'new')")
	l.healer(0, "link heal --yes")
	l.concurrently("n1: UPDATE users SET mail = 'b'", "n2: UPDATE users SET name = 'confirmed'")
	l.healer(0, "verify --repair")
	l.has("users: (2,b,confirmed)")
}
