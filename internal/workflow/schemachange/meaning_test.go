package schemachange_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/mesh"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/postgres/engine"
)

// change is one of the meaning of the column x. Its table has the rows 1 to 12 but 7, with three values in turn.
type change struct {
	table, typ, values, ddl string
	// written is what other nodes set and insert. want has the rows 4 to 6 in the end, which only the migration has written.
	written, want string
}

func (c change) create() string {
	return fmt.Sprintf(`CREATE TABLE %s (id int PRIMARY KEY, v text, x %s, y int); INSERT INTO %[1]s SELECT i, 'o', ('{%[3]s}'::%[2]s[])[(i - 1) %% 3 + 1], -i FROM generate_series(1, 12) i WHERE i <> 7`,
		c.table, c.typ, c.values)
}

// named checks that the plans end with these rows of a table in doubt, in the column x.
func (l *lab) named(table, keys string) {
	l.Helper()
	l.fails("column x of public." + table + " while other nodes were writing to the table; unconverted values may remain in the rows with (id) = " + keys + " (check")
}

// accept ends all reports of rows in doubt, as a person would.
func (l *lab) accept() {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE starts_with(roname, 'healer:schema:app:0/')`)
	}
	l.synced()
}

func (l *lab) saved() string {
	l.Helper()
	files, err := filepath.Glob(filepath.Join(l.Repairs.Store().Dir, "*"))
	l.Must(err)
	var all []byte
	for _, name := range files {
		text, err := os.ReadFile(name)
		l.Must(err)
		all = append(all, text...)
	}
	return string(all)
}

func conversions() []change {
	return []change{
		{"cents", "int", "1,2,3", `ALTER TABLE @ ALTER x TYPE bigint USING x * 100`, "5", "100 200 300"},
		{"wider", "int", "1,2,3", `ALTER TABLE @ ALTER x TYPE bigint`, "NULL", "1 2 3"},
		{"mapped", "int", "1,2,3", `ALTER TABLE @ ALTER x TYPE text USING (ARRAY['new', 'paid', 'sent'])[x]`, "3", "new paid sent"},
		{
			"zoned", "timestamp", "2024-01-01,2024-07-01,2024-01-03", `ALTER TABLE @ ALTER x TYPE timestamptz USING x AT TIME ZONE 'Asia/Kolkata'`,
			"'2024-08-01'", `"2023-12-31 18:30:00+00" "2024-06-30 18:30:00+00" "2024-01-02 18:30:00+00"`,
		},
		{"anew", "text", "a,b,c", `ALTER TABLE @ DROP x; ALTER TABLE @ ADD x text DEFAULT 'fresh'`, "'d'", "fresh fresh fresh"},
		{"backfilled", "text", "1,2,3", `ALTER TABLE @ ADD z int; UPDATE @ SET z = x::int * 100; ALTER TABLE @ DROP x; ALTER TABLE @ RENAME z TO x`, "'5'", "100 200 300"},
	}
}

// migrated has a table for each of the changes, which n1 has made. Just before, n2 has written a row that the change has converted.
func migrated(t *testing.T, changes ...change) *lab {
	t.Helper()
	var o localpg.Options
	for _, c := range changes {
		o.Schema = append(o.Schema, c.create())
	}
	l := newLab(t, o)
	for _, c := range changes {
		l.Exec("n2", `UPDATE `+c.table+` SET v = 'in time' WHERE id = 4`)
	}
	l.CaughtUp()
	for _, c := range changes {
		l.Exec("n1", strings.ReplaceAll(c.ddl, "@", c.table))
	}
	return l
}

// converted checks that the nodes are equal, and have n1's values.
func (l *lab) converted(changes ...change) {
	l.Helper()
	for _, c := range changes {
		l.Log(c.table)
		l.all(fmt.Sprintf(`SELECT string_agg(trim(ROW(x)::text, '()'), ' ' ORDER BY id) = $$%s$$ FROM %s WHERE id IN (4, 5, 6)`, c.want, c.table), "(t)")
		l.all(`TABLE `+c.table, "")
	}
}

// Clients write on n1 all the time, and insert on a node that has followed. No cast exists for the last change, and that of the one
// before refuses the values.
func TestConversionsWithoutLateRowsNeedNobody(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for _, changes := range [][]change{conversions(), {
		{"coded", "text", "new,paid,sent", `ALTER TABLE @ ALTER x TYPE int USING array_position('{new,paid,sent}', x)`, "", "1 2 3"},
		{"dated", "int", "1,2,3", `ALTER TABLE @ ALTER x TYPE date USING date '2024-01-01' + x`, "", "2024-01-02 2024-01-03 2024-01-04"},
	}} {
		l := migrated(t, changes...)
		table := changes[0].table
		l.Exec("n1", `UPDATE `+table+` SET v = 'first node' WHERE id IN (1, 5); INSERT INTO `+table+` VALUES (20, 'first node', 9)`)
		l.killedAfter(planner.StepSchema)
		l.Exec("n3", `INSERT INTO `+table+` VALUES (7, 'followed', 8)`)
		l.Exec("n3", `UPDATE `+table+` SET x = 9 WHERE id = 7`)
		l.synced()
		l.converted(changes...)
	}
}

// Before they follow, n2 updates another column of row 1 and inserts row 7, and n3 sets the column in row 2.
func TestOldValuesDoNotComeBack(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	changes := append(conversions(),
		change{"swapped", "int", "1,2,3", `ALTER TABLE @ RENAME x TO z; ALTER TABLE @ RENAME y TO x; ALTER TABLE @ RENAME z TO y`, "5", "-4 -5 -6"},
		change{"longer", "varchar(3)", "a,b,c", `ALTER TABLE @ ALTER x TYPE text`, "'d'", "a b c"},
	)
	l := migrated(t, changes...)
	for _, c := range changes {
		l.Exec("n2", fmt.Sprintf(`UPDATE %s SET v = 'early' WHERE id = 1; INSERT INTO %[1]s VALUES (7, 'early', %s)`, c.table, c.written))
		l.Exec("n3", fmt.Sprintf(`UPDATE %s SET x = %s WHERE id = 2`, c.table, c.written))
	}
	l.arrive("n2", "n1")
	l.arrive("n3", "n1")
	said := fmt.Sprint(l.sync())
	for i, c := range changes {
		named := regexp.MustCompile(`of public\.` + c.table + ` while [^;]*; [^;]* = \(1\) \(2\) \(7\)(;| \(check)`).MatchString(said)
		if proven := i >= len(conversions()); proven && strings.Contains(said, "of public."+c.table+" ") || !proven && !named {
			t.Errorf("%s: %s", c.table, said)
		}
	}
	l.converted(changes...)
	l.all(`SELECT id, x FROM cents WHERE id IN (1, 2, 7)`, "(1,1)(2,5)(7,5)")
	l.all(`SELECT id, x, y FROM swapped WHERE id IN (1, 2, 7)`, "(1,-1,1)(2,-2,5)(7,,5)")
	if saved := l.saved(); !strings.Contains(saved, `"old_shape"`) {
		t.Errorf("what was replaced is not saved: %.2000s", saved)
	}
}

// Nodes with the old and with the new shape write the same rows.
func TestValuesThatArePassedOn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{change{table: "a", typ: "int", values: "1,2,3"}.create()}})
	l.Exec("n1", `ALTER TABLE a ALTER x TYPE bigint USING x * 100`)
	l.Exec("n1", `UPDATE a SET v = 'new' WHERE id IN (2, 3, 5)`)
	l.CaughtUp()
	l.Exec("n2", `UPDATE a SET v = 'old' WHERE id IN (1, 2, 4, 5)`)
	l.CaughtUp()
	l.Exec("n1", `UPDATE a SET v = 'passed on' WHERE id = 1; UPDATE a SET x = 4242 WHERE id = 4`)
	l.CaughtUp()
	l.killedAfter(planner.StepSchema)
	l.Exec("n3", `UPDATE a SET v = 'followed' WHERE id IN (3, 5, 6)`)
	l.CaughtUp()
	l.Exec("n1", `UPDATE a SET v = 'a cast is passed on' WHERE id = 6`)
	l.named("a", "(1) (2) (4) (5) (6)")
	l.all(`SELECT id, x FROM a WHERE id < 7`, "(1,1)(2,200)(3,300)(4,4242)(5,200)(6,3)")
}

// An earlier version has inferred a factor, and the followers have applied it to a row that the migration would have left alone.
func TestEarlierInferenceIsNotBelieved(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := migrated(t, conversions()[0])
	l.Exec("n2", `INSERT INTO cents VALUES (7, 'yen', 500)`)
	l.CaughtUp()
	l.killedAfter(planner.StepSchema)
	for _, node := range []string{"n2", "n3"} {
		l.Exec(node, `ALTER TABLE cents ALTER x TYPE bigint USING x * 100; SELECT pg_replication_origin_drop(roname), pg_replication_origin_create(
				regexp_replace(replace(roname, '"kept"/""', '"row"/"{\"times\":100}"'), 'app:\d+', 'app:' || pg_current_xact_id()::xid))
			FROM (SELECT unnest(array_agg(roname)) FROM pg_replication_origin WHERE roname LIKE '%"kept"%') o(roname)`)
	}
	l.named("cents", "(7)")
	l.all(`SELECT x FROM cents WHERE id IN (6, 7)`, "(300)(500)")
}

// The followers have only cast their values when n1 is lost.
func TestCastsOfALostAuthorAreInDoubt(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := migrated(t, conversions()[0])
	l.killedAfter(planner.StepSchema)
	l.away = []string{"n1"}
	l.fails("all rows, because n1 was lost before its values were copied")
	l.away = nil
	l.synced()
	l.converted(conversions()[0])
}

func TestRowsInDoubtAreNamed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{change{table: "a", typ: "int", values: "111,222,333"}.create()}})
	l.Exec("n1", `ALTER TABLE a ALTER x TYPE bigint USING x + id`)
	l.Exec("n2", `UPDATE a SET v = 'early' WHERE id IN (1, 2)`)
	l.killedAfter(planner.StepSchema)
	l.Exec("n3", `UPDATE a SET v = 'between' WHERE id = 3`)
	l.fails("column x of public.a while other nodes were writing to the table; unconverted values may remain in the rows with (id) = (1) (2) (3)")
	l.all(`SELECT id, x FROM a WHERE id < 6`, "(1,111)(2,222)(3,333)(4,115)(5,227)")
	if saved := l.saved(); !strings.Contains(saved, "222") {
		t.Errorf("the old values are not saved: %.2000s", saved)
	}

	l.Log("a later write settles no row, because it may build on the old value")
	l.Exec("n2", `UPDATE a SET x = x + id WHERE id = 1; UPDATE a SET v = 'later' WHERE id = 2; DELETE FROM a WHERE id = 3`)
	l.fails("in the rows with (id) = (1) (2) (3) (check")
	l.Exec("n1", `SELECT pg_replication_origin_drop(roname) FROM pg_replication_origin WHERE starts_with(roname, 'healer:schema:app:0/' || 'a'::regclass::oid || '/3/')`)
	l.synced()
}

// n2 and n3 each have the other's write of a row. That of n3 is the later one, and n3 gets the column's value last.
func TestValuesDecideNoConflict(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Tables: []string{"t"}})
	l.Exec("n1", `INSERT INTO t VALUES (1, 'a')`)
	l.CaughtUp()
	l.Must(l.Mesh.Follow(t.Context(), "n3", "n2", false))
	l.Exec("n2", `UPDATE t SET v = 'earlier'`)
	l.arrive("n2", "n1")
	l.Exec("n3", `UPDATE t SET v = 'later'`)
	l.arrive("n3", "n2")
	l.Must(l.Mesh.Follow(t.Context(), "n3", "n2", true))
	l.CaughtUp()
	l.Exec("n1", `ALTER TABLE t ADD r float8 NOT NULL DEFAULT random()`)
	l.away = []string{"n3"}
	l.Must(l.sync())
	l.away = nil
	l.synced()
	if got := l.Text("n3", `SELECT v FROM t`); got != "earlier" {
		t.Fatalf("n3 has %q, so there is no conflict", got)
	}
	all, err := mesh.New(l.Engine, l.Servers).Among(t.Context(), l.Mesh.Names()...)
	l.Must(err)
	_, err = rowsync.Run(t.Context(), all, rowsync.All(), rowsync.Mode{
		Permit: l.Repairs.Begin(repairs.Purpose{Work: permit.Verify}), Options: rowsync.Options{Repair: true, Barrier: all.Barrier},
	})
	l.Must(err)
	l.all(`SELECT v FROM t`, "(later)")
}

func (l *lab) arrive(from, to string) {
	l.Helper()
	l.Must(l.Engine.Barrier(l.Context(), []engine.Pair{{From: from, To: to}}))
}

// Row 5 differs between the nodes from before.
func TestValuesThatGiveWayAreSaved(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := migrated(t, conversions()[1])
	l.Silently("n2", `UPDATE wider SET x = 4040 WHERE id = 5`)
	l.synced()
	l.converted(conversions()[1])
	if saved := l.saved(); !strings.Contains(saved, "4040") {
		t.Errorf("what was replaced is not saved: %.2000s", saved)
	}
}

// n3 follows later, first n1 and then n2, which has two marks for the column by then. Until then it writes a row whose old value n2 had brought back, and another one.
func TestOldValuesOfANodeThatWasAway(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{change{table: "n1", typ: "int", values: "1,2,3"}.create(), change{table: "n2", typ: "int", values: "1,2,3"}.create()}})
	for _, author := range []string{"n1", "n2"} {
		l.away = []string{"n3"}
		l.Exec("n1", `ALTER TABLE `+author+` ALTER x TYPE smallint`)
		l.Must(l.sync())
		l.Exec("n1", `ALTER TABLE `+author+` ALTER x TYPE bigint USING x * 100`)
		l.Exec("n2", `UPDATE `+author+` SET v = 'early' WHERE id = 1`)
		l.named(author, "(1)")
		l.CaughtUp()
		l.Exec("n3", `UPDATE `+author+` SET v = 'late' WHERE id < 3`)
		l.away = nil
		plans, obs := l.plans()
		_ = l.run(plans[slices.IndexFunc(plans, func(p schemachange.Planned) bool { return p.Work.Origin == author })], obs) // it ends at the rows in doubt
		l.named(author, "(1) (2)")
		l.accept()
		l.all(`SELECT id, x FROM `+author+` WHERE id < 4`, "(1,1)(2,2)(3,300)")
	}
}

// Both followers write one row in the old shape, and follow in different plans. In between, nothing shows which shape n3 has.
func TestOldValuesOfFollowersInTurn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{change{table: "a", typ: "int", values: "1,2,3"}.create()}})
	l.Exec("n1", `ALTER TABLE a ALTER x TYPE bigint USING x * 100`)
	l.Exec("n3", `UPDATE a SET v = 'early' WHERE id IN (1, 2)`)
	l.CaughtUp()
	l.Exec("n2", `UPDATE a SET v = 'later' WHERE id IN (1, 3)`)
	l.CaughtUp()
	l.away = []string{"n3"}
	l.named("a", "(1) (2) (3)")
	l.Exec("n3", `UPDATE a SET v = 'last' WHERE id = 3`)
	l.away = nil
	l.named("a", "(1) (2) (3)")
	l.all(`SELECT id, x FROM a WHERE id < 5`, "(1,1)(2,2)(3,3)(4,100)")
}

// The author's apply workers cannot read the old values, so Healer applies these rows after their nodes have followed.
func TestOldValuesThatTheNewTypeRefuses(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	changes := []change{
		{"coded", "text", "new,paid,sent", `ALTER TABLE @ ALTER x TYPE int USING array_position('{new,paid,sent}', x)`, "'sent'", "1 2 3"},
		{"priced", "numeric", "1.25,2.50,3.75", `ALTER TABLE @ ADD z bigint; UPDATE @ SET z = x * 100; ALTER TABLE @ DROP x; ALTER TABLE @ RENAME z TO x`, "5.00", "125 250 375"},
	}
	l := newLab(t, localpg.Options{Schema: []string{changes[0].create(), changes[1].create()}})
	for _, c := range changes {
		l.Exec("n1", strings.ReplaceAll(c.ddl, "@", c.table))
		l.Exec("n2", fmt.Sprintf(`UPDATE %s SET v = 'early' WHERE id = 1; INSERT INTO %[1]s VALUES (7, 'early', %s)`, c.table, c.written))
		l.Exec("n2", fmt.Sprintf(`INSERT INTO %s VALUES (20, 'fleeting', %s)`, c.table, c.written))
		l.Exec("n2", `DELETE FROM `+c.table+` WHERE id = 20`)
		l.Exec("n3", fmt.Sprintf(`UPDATE %s SET x = %s WHERE id = 2`, c.table, c.written))
		l.named(c.table, "(1) (2) (7)")
		l.accept()
		l.converted(c)
	}
}

// n3 is lost, and only n2 has its last write. That reaches n1 after n2 has followed, as by a recovery.
func TestOldValueInAGap(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{change{table: "a", typ: "int", values: "1,2,3"}.create()}})
	l.Must(l.Mesh.Follow(t.Context(), "n1", "n3", false))
	l.Exec("n3", `UPDATE a SET v = 'last' WHERE id = 1`)
	l.arrive("n3", "n2")
	l.Exec("n1", `ALTER TABLE a ALTER x TYPE bigint USING x * 100`)
	l.away = []string{"n3"}
	l.fails("only after all nodes have the last transactions of n3")
	l.Must(l.Mesh.Follow(t.Context(), "n1", "n3", true))
	l.arrive("n3", "n1")
	l.fails("in the rows with (id) = (1) (check")
	if one, other := l.Text("n1", `SELECT x::text FROM a WHERE id = 1`), l.Text("n2", `SELECT x::text FROM a WHERE id = 1`); one != other {
		t.Errorf("the survivors have %s and %s, which no recovery verifies", one, other)
	}
	l.away = nil
	l.named("a", "(1)")
	l.all(`SELECT id, v, x FROM a WHERE id < 3`, "(1,last,1)(2,o,200)")
}

func TestEnumValueIsRenamedUnderWrites(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t, localpg.Options{Schema: []string{`CREATE TYPE state AS ENUM ('new', 'paid');
		CREATE TABLE a (id int PRIMARY KEY, v text, s state NOT NULL DEFAULT 'new', were state[] DEFAULT '{new,paid}'); CREATE TABLE b (LIKE a INCLUDING ALL);
		ALTER TABLE b REPLICA IDENTITY FULL; INSERT INTO a (id) VALUES (1), (2), (3); INSERT INTO b TABLE a`}})
	l.Exec("n1", `ALTER TYPE state RENAME VALUE 'new' TO 'open'`)
	for _, table := range []string{"a", "b"} {
		l.Exec("n1", `INSERT INTO `+table+` (id) VALUES (4)`)
		l.Exec("n2", fmt.Sprintf(`INSERT INTO %s (id) VALUES (5); UPDATE %[1]s SET v = 'n2' WHERE id = 1`, table))
		l.Exec("n3", fmt.Sprintf(`UPDATE %s SET s = 'paid' WHERE id = 2; DELETE FROM %[1]s WHERE id = 3`, table))
	}
	l.killedAfter(planner.StepSchema)
	l.synced()
	for _, table := range []string{"a", "b"} {
		l.all(`SELECT id, v, s, were[1] FROM `+table, "(1,n2,open,open)(2,,paid,open)(4,,open,open)(5,,open,open)")
	}
}
