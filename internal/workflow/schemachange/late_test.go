package schemachange_test

import (
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// crossing is a migration of the table @ on n1, and what a client of n2 commits before it arrives there. The table has the rows 1 to 3,
// with x = id. want is what one server would have in the end if the client had come first, by the column id and those of show.
type crossing struct {
	table      string
	migration  []string
	late       string
	show, want string
}

const lateWrites = `INSERT INTO @ VALUES (9, 'late', 5), (8, 'gone', 8); UPDATE @ SET v = 'late' WHERE id = 1; UPDATE @ SET x = 7 WHERE id = 2; DELETE FROM @ WHERE id IN (3, 8)`

// crossed has the event triggers. n1 and n2 have got nothing of each other meanwhile. If early is set the client comes first, by the
// clock and on n3.
func crossed(t *testing.T, early bool, all ...crossing) *lab {
	t.Helper()
	var o localpg.Options
	for _, c := range all {
		o.Schema = append(o.Schema, c.of(`CREATE TABLE @ (id int PRIMARY KEY, v text, x int); INSERT INTO @ SELECT i, 'o', i FROM generate_series(1, 3) i`))
	}
	l := newLab(t, o)
	journaltest.Connect(l.Lab.Lab, "postgres", journal.Settings{Record: true, Places: 10}, false)
	l.Exec("n2", all[0].of(`UPDATE @ SET v = v`)) // in time
	l.CaughtUp()
	l.plans()
	held := [][2]string{{"n2", "n1"}, {"n1", "n2"}, {"n3", "n2"}}
	if early {
		held[2][1] = "n1"
	}
	for _, link := range held {
		l.Must(l.Mesh.Follow(l.Context(), link[0], link[1], false))
	}
	l.held(l.Mesh.Names()...)
	for _, c := range all {
		if early {
			l.Exec("n2", c.of(c.late))
		}
		for _, sql := range c.migration {
			l.Exec("n1", c.of(sql))
		}
		if !early {
			l.Exec("n2", c.of(c.late))
		}
	}
	for _, link := range held {
		l.Must(l.Mesh.Follow(l.Context(), link[0], link[1], true))
	}
	l.Exec("n1", `CREATE TABLE done ()`)
	for _, node := range l.Mesh.Names() {
		l.gets(node, `SELECT FROM pg_class WHERE relname = 'done'`)
	}
	return l
}

// gets waits until a query has a row on a node.
func (l *lab) gets(node, query string) {
	l.Helper()
	l.Eventually(node+" has a row for "+query, func() error {
		return l.Mesh.Exec(l.Context(), node, `DO $$ BEGIN ASSERT EXISTS (`+query+`); END $$`)
	})
}

// held waits until one of the two workers of each node has ended.
func (l *lab) held(nodes ...string) {
	l.Helper()
	for _, node := range nodes {
		l.gets(node, `SELECT FROM pg_stat_subscription WHERE pid IS NULL`)
	}
}

func (c crossing) of(sql string) string { return strings.ReplaceAll(sql, "@", c.table) }

func (l *lab) asOnOneServer(all ...crossing) {
	l.Helper()
	for _, c := range all {
		l.Log(c.table)
		l.all(c.of(`SELECT id, `+c.show+` FROM @`), c.want)
		l.all(c.of(`TABLE @`), "")
	}
}

func TestLateRowsAreConvertedByTheRealStatement(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const inserts = `INSERT INTO @ VALUES (9, 'late', 5), (8, 'gone', 8); DELETE FROM @ WHERE id = 8`
	const updates = `UPDATE @ SET v = 'late' WHERE id = 1; UPDATE @ SET x = 7 WHERE id = 2`
	all := []crossing{
		{"cents", []string{`ALTER TABLE @ ALTER x TYPE numeric(9, 0) USING x * 100`}, lateWrites, "v, x", "(1,late,100)(2,o,700)(9,late,500)"},
		{"yen", []string{`ALTER TABLE @ ALTER x TYPE int USING CASE v WHEN 'late' THEN x ELSE x * 100 END`}, lateWrites, "x", "(1,1)(2,700)(9,5)"},
		{"dated", []string{`ALTER TABLE @ ALTER x TYPE date USING date '2024-01-01' + x`}, lateWrites, "x", "(1,2024-01-02)(2,2024-01-08)(9,2024-01-06)"},
		{"wider", []string{`ALTER TABLE @ ALTER id TYPE bigint USING id::bigint`}, lateWrites, "x", "(1,1)(2,7)(9,5)"},
		{"parsed", []string{`ALTER TABLE @ ALTER x TYPE text`, `ALTER TABLE @ ALTER "x" SET DATA TYPE JSONB USING x::JSONB`}, lateWrites, "x", "(1,1)(2,7)(9,5)"},
		{"renamed", []string{`ALTER TABLE @ RENAME x TO y`, `ALTER TABLE @ ALTER y TYPE int USING -y`}, lateWrites, "y", "(1,-1)(2,-7)(9,-5)"},
		{"swapped", []string{`ALTER TABLE @ RENAME x TO z; ALTER TABLE @ RENAME v TO x; ALTER TABLE @ RENAME z TO v`}, lateWrites, "v, x", "(1,1,late)(2,7,o)(9,5,late)"},
		{"dropped", []string{`ALTER TABLE @ DROP x`}, `INSERT INTO @ VALUES (9, 'late'); UPDATE @ SET v = 'late' WHERE id = 1`, "v", "(1,late)(2,o)(3,o)(9,late)"},
		{"unused", []string{`ALTER TABLE @ ALTER v SET DEFAULT 'it''s', ALTER x SET DEFAULT 0`, `ALTER TABLE @ DROP v, DROP x`}, `INSERT INTO @ VALUES (9, 'it''s', 0)`, "id", "(1,1)(2,2)(3,3)(9,9)"},
		{"drawn", []string{`ALTER TABLE @ ADD r float NOT NULL DEFAULT random()`}, lateWrites, "x", "(1,1)(2,7)(9,5)"},
		{"django", []string{`ALTER TABLE @ ADD y int NOT NULL DEFAULT 4; ALTER TABLE @ ALTER y DROP DEFAULT`}, lateWrites, "y", "(1,4)(2,4)(9,4)"},
		{"filled", []string{`ALTER TABLE @ ADD y int`, `UPDATE @ SET y = x * 2`, `UPDATE @ SET y = y + 1 WHERE x > 2`, `ALTER TABLE @ ALTER y SET NOT NULL`}, inserts, "y", "(1,2)(2,4)(3,7)(9,11)"},
		{"kept", []string{`ALTER TABLE @ ADD y int`, `UPDATE @ SET y = id * 2`, `UPDATE @ SET y = y + 1`}, updates, "v, x, y", "(1,late,1,3)(2,o,7,5)(3,o,3,7)"},
		{"listed", []string{`ALTER TABLE @ ADD y int DEFAULT 0`, `UPDATE @ SET y = id WHERE id = 1 OR id = 2`}, updates, "v, x, y", "(1,late,1,1)(2,o,7,2)(3,o,3,0)"},
		{"tenant", []string{`SET app.tenant = 7; ALTER TABLE @ ADD y text DEFAULT current_setting('app.tenant'); ALTER TABLE @ ALTER y DROP DEFAULT`}, updates, "y", "(1,7)(2,7)(3,7)"},
		{"stamped", []string{
			`CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.z := CASE NEW.id WHEN 2 THEN 1 END; RETURN NEW; END';
			CREATE DOMAIN small AS int CHECK (VALUE < 100); CREATE TRIGGER stamp BEFORE UPDATE ON @ FOR EACH ROW EXECUTE FUNCTION stamp();
			ALTER TABLE @ ADD y small, ADD z int; UPDATE @ SET y = id; ALTER TABLE @ ALTER y SET NOT NULL`,
		}, updates, "v, x, y, z", "(1,late,1,1,)(2,o,7,2,1)(3,o,3,3,)"},
		{"at_once", []string{`ALTER TABLE @ ADD y uuid; UPDATE @ SET y = gen_random_uuid() WHERE y IS NULL; ALTER TABLE @ ALTER y SET NOT NULL`}, inserts, "x", "(1,1)(2,2)(3,3)(9,5)"},
		{"checked", []string{`ALTER TABLE @ ADD y text`, `DO $$ BEGIN UPDATE @ SET y = upper(v); END $$`, `ALTER TABLE @ ADD CHECK (y IS NOT NULL)`}, inserts, "y", "(1,O)(2,O)(3,O)(9,LATE)"},
	}
	for name, early := range map[string]bool{"written before the migration": true, "after it": false} {
		t.Run(name, func(t *testing.T) {
			if early {
				pgtest.Exhaustive(t)
			}
			t.Parallel()
			l := crossed(t, early, all...)
			l.synced()
			l.asOnOneServer(all...)
		})
	}
}

func TestLateRowsThatNothingConvertsAreNamed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const insert = `INSERT INTO @ VALUES (9, 'late', 5551234)`
	l := crossed(t, false,
		crossing{table: "moved", migration: []string{`CREATE TABLE phones AS SELECT id, x FROM @; ALTER TABLE @ DROP x`}, late: `UPDATE @ SET x = 5559876 WHERE id = 2`},
		crossing{table: "used", migration: []string{`ALTER TABLE @ DROP x`}, late: insert},
		crossing{table: "rebuilt", migration: []string{`CREATE TABLE anew (LIKE @ INCLUDING ALL); INSERT INTO anew TABLE @; DROP TABLE @; ALTER TABLE anew RENAME TO @`}, late: insert},
		crossing{table: "rekeyed", migration: []string{`ALTER TABLE @ ALTER id TYPE bigint USING id + 100`}, late: `DELETE FROM @ WHERE id = 3`},
		crossing{table: "varied", migration: []string{`ALTER TABLE @ ALTER x TYPE float USING x + random()`}, late: `UPDATE @ SET x = 7 WHERE id = 2`},
		crossing{table: "twice", migration: []string{`ALTER TABLE @ ALTER x TYPE int USING x * 10`, `ALTER TABLE @ ALTER x TYPE int USING x * 10`}, late: insert},
		crossing{table: "unwritten", migration: []string{`DROP TABLE @`}, late: `SELECT`},
	)
	err := l.sync()
	if err == nil {
		t.Fatal("nothing is named")
	}
	for _, want := range []string{
		"n2 wrote the rows with (id) = (2) of public.moved", "(id) = (9) of public.used", "(id) = (9) of public.rebuilt", "(id) = (3) of public.rekeyed",
		"x of public.varied while other nodes were writing to the table; unconverted values may remain in the rows with (id) = (2)",
		"x of public.twice while other nodes were writing to the table; unconverted values may remain in the rows with (id) = (9)",
	} {
		if !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "unwritten") {
			t.Errorf("want %q in: %v", want, err)
		}
	}
	if saved := l.saved(); !strings.Contains(saved, "5559876") || !strings.Contains(saved, "5551234") {
		t.Errorf("the dropped values are not saved: %s", saved)
	}

	l.Log("the next change gets a plan of its own, which is not in the pause after that failure")
	paused, _ := l.plans()
	l.Exec("n1", `ALTER TABLE used RENAME v TO w`)
	l.CaughtUp()
	if next, _ := l.plans(); next[0].Plan.ID == paused[0].Plan.ID {
		t.Errorf("both are %s", next[0].Plan.ID)
	}
	l.accept()
}

// A row of the new shape reaches n2 before the statement, which converts it once more there.
func TestEarlyRowsAreNotConvertedTwice(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := crossed(t, false, crossing{table: "a", late: `SELECT`})
	l.Must(l.Mesh.Follow(l.Context(), "n2", "n1", false))
	l.held("n2")
	l.Exec("n1", `ALTER TABLE a ALTER x TYPE bigint USING x * 100`)
	l.gets("n3", `SELECT FROM a WHERE x = 100`)
	l.Exec("n3", `INSERT INTO a VALUES (9, 'early', 500); UPDATE a SET v = 'early' WHERE id = 1`)
	l.gets("n2", `SELECT FROM a WHERE id = 9`)
	l.Must(l.Mesh.Follow(l.Context(), "n2", "n1", true))
	l.gets("n2", `SELECT FROM a WHERE x = 50000`)
	l.synced()
	l.all(`SELECT id, x FROM a`, "(1,100)(2,200)(3,300)(9,500)")
}

// n3 has the conversion, gets a late row of n2, and writes it again. That reaches n1 first, where it looks like a new price.
func TestLateValueThatOvertakesItsRowIsConverted(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := crossed(t, false, crossing{table: "a", late: `SELECT`})
	l.Must(l.Mesh.Follow(l.Context(), "n2", "n1", false))
	l.Must(l.Mesh.Follow(l.Context(), "n1", "n2", false))
	l.held("n1", "n2")
	l.Exec("n1", `ALTER TABLE a ALTER x TYPE bigint USING x * 100`)
	l.gets("n3", `SELECT FROM a WHERE x = 100`)
	l.Exec("n2", `UPDATE a SET x = 7 WHERE id = 1`)
	l.gets("n3", `SELECT FROM a WHERE x = 7`)
	l.Exec("n3", `UPDATE a SET v = 'again' WHERE id = 1`)
	l.gets("n1", `SELECT FROM a WHERE v = 'again'`)
	l.gets("n2", `SELECT FROM a WHERE v = 'again'`)
	l.Must(l.Mesh.Follow(l.Context(), "n2", "n1", true))
	l.Must(l.Mesh.Follow(l.Context(), "n1", "n2", true))
	l.CaughtUp()
	l.synced()
	l.all(`SELECT id, x FROM a`, "(1,700)(2,200)(3,300)")
}

// n3 has no marks, like a node that was closed in time. A client of n1 adds to one of the two stale values.
func TestLateValueThatIsBuiltOnIsNamed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := crossed(t, false, crossing{
		table: "a", migration: []string{`ALTER TABLE @ ALTER x TYPE numeric(9, 2) USING x * 100`},
		late: `UPDATE @ SET x = 7 WHERE id < 3`,
	})
	l.CaughtUp()
	l.Exec("n3", `SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE roname ^@ 'healer:schema:'`)
	l.Exec("n1", `UPDATE a SET x = x + 1 WHERE id = 1`)
	l.named("a", "(1)")
	l.all(`SELECT id, x FROM a WHERE id > 1`, "(2,700.00)(3,300.00)")
}
