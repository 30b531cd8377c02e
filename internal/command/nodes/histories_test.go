package nodes_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"healer/internal/command/cli"
	"healer/internal/command/repairs"
	"healer/internal/data/compare/merge"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// keepHistory gives nodes a history slot, as their agents would.
func (l *lab) keepHistory(nodes ...string) {
	l.Helper()
	ctx, e := l.Context(), l.engine()
	for _, n := range nodes {
		slot := topology.HistorySlotName(l.Text(n, `SELECT current_database()::text`), n)
		plugin := "pgoutput"
		if l.Mesh.Engine() == localpg.Spock {
			plugin = "spock_output"
		}
		if l.Mesh.Engine() == localpg.Pglogical {
			l.Exec(n, `CREATE PUBLICATION healer FOR TABLE account`)
		}
		l.Exec(n, `SELECT pg_create_logical_replication_slot($1, $2)`, slot, plugin)
		trail, err := e.Trail(ctx, n)
		l.Must(err)
		l.Must(e.MarkHistory(ctx, n, trail.Now))
	}
}

// fork runs SQL on n1, which the others get, and promotes a copy of n1 from before that.
func (l *lab) fork(tail ...string) {
	l.Helper()
	l.forkPast("", tail...)
}

// forkPast is fork with a survivor that does not get the tail.
func (l *lab) forkPast(lagging string, tail ...string) {
	l.Helper()
	ctx, n1, dir := l.Context(), l.Mesh.Node("n1"), filepath.Join(l.TempDir(), "standby")
	l.Must(l.Mesh.WaitCaughtUp(ctx), n1.Stop(ctx, localpg.Fast), n1.SaveData(dir), n1.Start(ctx))
	l.reconnect()
	if lagging != "" {
		e := l.engine()
		l.fence(e, e.ObserveAll(ctx), lagging)
	}
	for _, sql := range tail {
		l.Exec("n1", sql)
	}
	l.Must(l.Mesh.WaitCaughtUp(ctx, slices.DeleteFunc(l.Mesh.Names(), func(n string) bool { return n == lagging })...))
	l.lose()
	l.promote(dir)
}

// merged runs a readmission that must succeed.
func (l *lab) merged(args ...string) merge.Report {
	l.Helper()
	var d struct{ Reunited merge.Report }
	l.ok(&d, append([]string{"readmit", "n1"}, args...)...)
	return d.Reunited
}

// undo runs `healer repairs undo`, which must succeed.
func (l *lab) undo(args ...string) {
	l.Helper()
	check := func(dsn string) (string, error) { return dsn, nil }
	var out strings.Builder
	app := cli.App{Stdout: &out, Stderr: &out, CheckDSN: check, RepairCommands: repairs.Commands(check)}
	if code := app.Run(l.Context(), append([]string{"repairs", "undo", "--config", l.file}, args...)); code != 0 {
		l.Fatalf("undo: exit code %d\n%s", code, &out)
	}
}

func (l *lab) contents(node string, tables ...string) map[string]string {
	l.Helper()
	out := map[string]string{}
	for _, t := range tables {
		out[t] = l.Text(node, `SELECT coalesce(string_agg(t::text, ' ' ORDER BY t::text COLLATE "C"), '') FROM `+t+` t`)
	}
	return out
}

// allHave checks the rows of tables on every node.
func (l *lab) allHave(want map[string]string) {
	l.Helper()
	for _, n := range l.Mesh.Names() {
		for table, rows := range want {
			if got := l.contents(n, table)[table]; got != rows {
				l.Errorf("%s has in %s\n%s, want\n%s", n, table, got, rows)
			}
		}
	}
}

const shop = `CREATE TABLE users (id int PRIMARY KEY, mail text); CREATE UNIQUE INDEX mails ON users (lower(mail)) WHERE id > 0;
CREATE TABLE orders (id int PRIMARY KEY, buyer int REFERENCES users ON DELETE CASCADE) PARTITION BY RANGE (id);
CREATE TABLE orders_all PARTITION OF orders DEFAULT;
CREATE TABLE lines (id char(4) PRIMARY KEY, of int REFERENCES orders ON DELETE CASCADE);
CREATE TABLE remarks (line char(4) REFERENCES lines); ALTER TABLE remarks REPLICA IDENTITY FULL;
CREATE TABLE balance (id int PRIMARY KEY, v int);
CREATE TABLE tree (id int PRIMARY KEY, up int REFERENCES tree ON DELETE CASCADE, owner int REFERENCES users ON DELETE SET NULL)`

// Histories that do not fit together stop the command before it writes, until the operator keeps a side. Dependent rows
// go with their parents, and what fits is merged. An undo gives what the other choice would have.
func TestReadmitKeepsIntegrity(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	sides := map[string]map[string]string{
		"n2": {
			"users": "(1,ann) (2,bob) (3,cy) (4,Dan) (6,eve)", "orders": "(10,1) (11,3) (12,4) (3,3)",
			"lines": `("l3  ",3) ("n2  ",10) ("t10 ",10)`, "remarks": `("t10 ")`, "balance": "(1,90) (2,150) (3,110)",
			"tree": "(1,,) (2,1,) (3,2,) (8,,) (9,,3)",
		},
		"n1": {
			"users": "(1,ann) (2,bob) (5,dan) (6,eve)", "orders": "(10,2) (13,5)",
			"lines": `("f10 ",10)`, "remarks": `("f10 ")`, "balance": "(1,90) (2,150) (3,110)", "tree": "(8,,) (9,,)",
		},
	}
	for keep, want := range sides {
		t.Run(keep, func(t *testing.T) {
			t.Parallel()
			l := newLabOf(t, localpg.Options{Major: 18, Schema: []string{shop}})
			l.keepHistory("n2", "n3")
			if keep == "n1" {
				l.keepHistory("n1")
			}
			l.misfit()
			tables := []string{"users", "orders", "lines", "remarks", "balance", "tree"}
			before := []map[string]string{l.contents("n1", tables...), l.contents("n2", tables...)}

			var hazards []string
			for _, h := range l.merged("--dry-run").Hazards {
				hazards = append(hazards, fmt.Sprint(h.Kind, ": ", h.Row, ", ", h.Other))
			}
			slices.Sort(hazards)
			if diff := cmp.Diff([]string{
				"duplicate: public.users (5), public.users (4)",
				"orphan: public.orders_all (11), public.users (3)",
				"orphan: public.tree (3), public.tree (2)",
				"other_parent: public.lines (n2  ), public.orders_all (10)",
				"other_parent: public.lines (t10 ), public.orders_all (10)",
			}, hazards); diff != "" {
				t.Errorf("hazards (-want +got):\n%s", diff)
			}
			l.fails("--keep n2", "readmit", "n1", "--yes")
			if diff := cmp.Diff(before, []map[string]string{l.contents("n1", tables...), l.contents("n2", tables...)}); diff != "" {
				t.Fatalf("rows were written without a choice:\n%s", diff)
			}

			var d struct {
				Reunited struct {
					merge.Report
					Saved topology.Repair
				}
			}
			l.ok(&d, "readmit", "n1", "--yes", "--keep", keep)
			r := d.Reunited
			l.allHave(want)
			if len(r.Partial) != 1 || r.Partial[0].Rows[0].String() != "public.balance (1)" || r.Partial[0].Kept != 1 {
				t.Errorf("the half transfer is listed as %+v", r.Partial)
			}
			if both := keep == "n1"; both != (r.FromLogs == 5) {
				t.Errorf("%d tables were compared by the logs", r.FromLogs)
			}
			if keep == "n1" {
				l.undo(r.Saved.ID, "--reason", "kept_side")
				l.allHave(sides["n2"])
			}
		})
	}
}

// misfit makes two histories of the shop with every kind of hazard, and a transfer from the same account in each.
func (l *lab) misfit() {
	l.Helper()
	l.Exec("n1", `INSERT INTO users VALUES (1, 'ann'), (2, 'bob'), (3, 'cy'); INSERT INTO orders VALUES (3, 3); INSERT INTO lines VALUES ('l3', 3);
		INSERT INTO balance VALUES (1, 100), (2, 100), (3, 100); INSERT INTO tree VALUES (1, NULL, NULL), (2, 1, NULL), (9, NULL, 3)`)
	l.fork(`INSERT INTO orders VALUES (10, 1); INSERT INTO lines VALUES ('t10', 10); INSERT INTO remarks VALUES ('t10')`,
		`INSERT INTO orders VALUES (11, 3)`, `INSERT INTO users VALUES (4, 'Dan'); INSERT INTO orders VALUES (12, 4)`,
		`INSERT INTO tree VALUES (3, 2)`, `INSERT INTO tree VALUES (8)`,
		`UPDATE balance SET v = v + CASE id WHEN 1 THEN -50 ELSE 50 END WHERE id IN (1, 2)`)
	l.Exec("n1", `INSERT INTO orders VALUES (10, 2); INSERT INTO lines VALUES ('f10', 10); INSERT INTO remarks VALUES ('f10')`)
	l.Exec("n1", `DELETE FROM tree WHERE id = 1`)
	l.Exec("n1", `INSERT INTO tree VALUES (8); DELETE FROM tree WHERE id = 8`) // not the row of the tail
	l.Exec("n1", `DELETE FROM users WHERE id = 3`)
	l.Exec("n1", `INSERT INTO users VALUES (5, 'dan'); INSERT INTO orders VALUES (13, 5)`)
	l.Exec("n1", `INSERT INTO users VALUES (6, 'eve')`)
	l.Exec("n1", `UPDATE balance SET v = v + CASE id WHEN 1 THEN -10 ELSE 10 END WHERE id IN (1, 3)`)
	l.Exec("n2", `INSERT INTO lines VALUES ('n2', 10)`)
	l.Eventually("n1 has a line of the other order 10", func() error {
		if got := l.contents("n1", "lines")["lines"]; !strings.Contains(got, "n2") {
			return fmt.Errorf("it has %s", got)
		}
		return nil
	})
}

// With the survivors' history alone, what n1 has deleted stays deleted, and copies of rows without a key add up. A table
// that is published without DELETE gets what replication would have brought, and is not called equal.
func TestReadmitByTheSurvivorsHistory(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, localpg.Options{Major: 17, Schema: []string{`CREATE TABLE jobs (id int PRIMARY KEY, v text); CREATE TABLE sessions (id int PRIMARY KEY);
		CREATE TABLE bag (v char(2), ok bool); ALTER TABLE bag REPLICA IDENTITY FULL`}})
	l.Exec("n2", `INSERT INTO jobs SELECT generate_series(1, 5), 'old'; INSERT INTO sessions VALUES (1), (2);
		INSERT INTO bag VALUES ('a', true), ('a', true), ('b', NULL), ('c', true)`)
	l.Must(l.Mesh.WaitCaughtUp(t.Context()))
	l.keepHistory("n2", "n3")
	l.fork(`UPDATE jobs SET v = 'tail' WHERE id IN (1, 5); INSERT INTO jobs VALUES (6, 'tail')`,
		`INSERT INTO bag VALUES ('d', true), ('a', true); DELETE FROM bag WHERE v = 'c'`)
	l.Exec("n1", `DELETE FROM jobs WHERE id < 5; TRUNCATE sessions; INSERT INTO bag VALUES ('d', true); DELETE FROM bag WHERE v = 'b'`)
	r := l.merged("--yes")
	l.allHave(map[string]string{"jobs": "(5,tail) (6,tail)", "sessions": "", "bag": `("a ",t) ("a ",t) ("a ",t) ("d ",t) ("d ",t)`})
	if len(r.Assumed) > 0 || r.Contested != 1 {
		t.Errorf("%+v", r)
	}

	for _, n := range l.Mesh.Names() {
		l.Exec(n, `ALTER PUBLICATION mesh SET (publish = 'insert, update')`)
	}
	l.fork(`INSERT INTO jobs VALUES (7, 'tail')`)
	l.Exec("n1", `DELETE FROM jobs WHERE id = 5; INSERT INTO jobs VALUES (8, 'fork')`)
	r = l.merged("--yes")
	if got := l.contents("n1", "jobs")["jobs"] + "; " + l.contents("n2", "jobs")["jobs"]; got != "(6,tail) (7,tail) (8,fork); (5,tail) (6,tail) (7,tail) (8,fork)" {
		t.Errorf("n1 and n2 have %s", got)
	}
	if r.Left["public.jobs"] != 1 || strings.Contains(r.Verdict(), "all equal") {
		t.Errorf("%s: %+v", r.Verdict(), r)
	}
}

// filler moves the end of the WAL, and so decides which transactions a survivor skips when it reads on after a promotion.
const filler = `SELECT pg_logical_emit_message(true, 'filler', repeat('x', %d))`

// With failover slots the others read on until they are fenced off, and PostgreSQL applies n1's changes of new rows to
// those of the tail with the same keys. The merge takes these from the WAL.
func TestReadmitRevertsMisdirectedChanges(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, localpg.Options{Major: 18, Schema: []string{shop}})
	l.keepHistory("n2", "n3")
	l.Exec("n1", `INSERT INTO users VALUES (1, 'ann')`)
	l.fork(fmt.Sprintf(filler, 1<<20), `INSERT INTO users VALUES (2, 'bob'); INSERT INTO orders VALUES (10, 2); INSERT INTO balance VALUES (1, 1), (2, 2)`)
	l.Exec("n1", `INSERT INTO users VALUES (2, 'cy'); INSERT INTO balance VALUES (1, 10), (2, 20)`)
	l.keepHistory("n1")
	l.Exec("n1", fmt.Sprintf(filler, 2<<20))
	l.Exec("n1", `UPDATE users SET mail = 'cyril' WHERE id = 2; DELETE FROM balance WHERE id = 1; UPDATE balance SET v = 21`)
	follow := func(on bool) {
		l.Must(l.Mesh.Follow(t.Context(), "n2", "n1", on), l.Mesh.Follow(t.Context(), "n3", "n1", on))
	}
	follow(true)
	l.Must(l.Mesh.WaitCaughtUp(t.Context()))
	follow(false)
	l.allHave(map[string]string{"users": "(1,ann) (2,cyril)", "balance": "(2,21)"})

	l.fails("public.orders_all (10) on n2 would reference the wrong parent row", "readmit", "n1", "--yes")
	l.merged("--yes", "--keep", "n2")
	l.allHave(map[string]string{"users": "(1,ann) (2,bob)", "orders": "(10,2)", "balance": "(1,1) (2,21)"})
}

// A survivor that lagged at the promotion lacks the lost tail, and gets the new rows with the same keys instead. Each
// order keeps its own lines, whichever survivor that is, and whether or not the other one's order is overwritten.
func TestReadmitWhenOneSurvivorHasReadOn(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	sides := map[bool]map[string]string{
		false: {"orders": "(10,1)", "lines": "(both,10,tea) (tail,10,tea)"},
		true:  {"orders": "(10,2)", "lines": "(both,10,jam) (fork,10,jam) (late,10,jam)"},
	}
	for name, c := range map[string]struct {
		lagged, other, keep string
		// hit lets the other survivor read on too, and apply an UPDATE of the new order to its own.
		hit, history bool
	}{
		"the first lagged":  {lagged: "n2", other: "n3", keep: "n2", history: true},
		"without a history": {lagged: "n3", other: "n2", keep: "n1"},
		"overwritten":       {lagged: "n3", other: "n2", keep: "n3", hit: true, history: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, l := t.Context(), newLabOf(t, localpg.Options{Major: 18, Schema: []string{shop, `ALTER TABLE lines ADD item text`}})
			l.Exec("n1", `INSERT INTO users VALUES (1, 'ann'), (2, 'bob')`)
			if c.history {
				l.keepHistory("n1", "n2", "n3")
			}
			l.forkPast(c.lagged, fmt.Sprintf(filler, 1<<20), `INSERT INTO orders VALUES (10, 1); INSERT INTO lines VALUES ('both', 10, 'tea'), ('tail', 10, 'tea')`)
			l.Exec("n1", `INSERT INTO orders VALUES (10, 2); INSERT INTO lines VALUES ('both', 10, 'jam'), ('fork', 10, 'jam')`)
			l.Exec("n1", fmt.Sprintf(filler, 2<<20))
			l.Exec("n1", `INSERT INTO lines VALUES ('late', 10, 'jam'); UPDATE orders SET buyer = 2`)
			readers, force := []string{c.lagged}, "--force"
			if c.hit {
				readers, force = append(readers, c.other), "--force=false"
			}
			for _, n := range readers {
				l.Must(l.Mesh.Follow(ctx, n, "n1", true), l.Mesh.WaitCaughtUp(ctx, "n1", n), l.Mesh.Follow(ctx, n, "n1", false))
			}

			l.fails("public.lines (tail) on "+c.other+" would reference the wrong parent row", "readmit", "n1", "--yes", force)
			l.merged("--yes", force, "--keep", c.keep)
			l.allHave(sides[c.keep == "n1"])
		})
	}
}

// An order that was overwritten, and cannot be put back because another node has changed it, takes its lines along.
func TestReadmitAfterAParentWasOverwritten(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	ctx, l := t.Context(), newLabOf(t, localpg.Options{Major: 18, Schema: []string{shop}})
	l.keepHistory("n1", "n2", "n3")
	l.Exec("n1", `INSERT INTO users VALUES (1, 'ann'), (2, 'bob')`)
	l.fork(fmt.Sprintf(filler, 1<<20), `INSERT INTO orders VALUES (10, 1); INSERT INTO lines VALUES ('tail', 10)`)
	l.Exec("n1", `INSERT INTO orders VALUES (10, 2); INSERT INTO lines VALUES ('fork', 10)`)
	l.Exec("n1", fmt.Sprintf(filler, 2<<20))
	l.Exec("n1", `INSERT INTO lines VALUES ('late', 10); UPDATE orders SET buyer = 2`)
	l.Must(l.Mesh.Follow(ctx, "n2", "n1", true), l.Mesh.Follow(ctx, "n3", "n1", true), l.Mesh.WaitCaughtUp(ctx))
	l.Exec("n2", `UPDATE orders SET buyer = 2`)
	l.Must(l.Mesh.WaitCaughtUp(ctx), l.Mesh.Follow(ctx, "n2", "n1", false), l.Mesh.Follow(ctx, "n3", "n1", false))

	l.fails("public.lines (tail) on n2 would reference the wrong parent row", "readmit", "n1", "--yes")
	l.merged("--yes", "--keep", "n2")
	l.allHave(map[string]string{"orders": "(10,2)", "lines": `(fork,10) (late,10)`})
}

// After a wraparound nothing on n1 vouches for the times of its rows. The others' history shows which are too young
// for that doubt; about an old one that both sides have changed, a person decides.
func TestReadmitAfterAWraparound(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLabOf(t, localpg.Options{Major: 18, Epoch: 1, Schema: []string{`CREATE TABLE jobs (id int PRIMARY KEY, v text);
		CREATE TABLE bag (v text); ALTER TABLE bag REPLICA IDENTITY FULL`}})
	l.Exec("n1", `INSERT INTO jobs VALUES (1, 'old')`)
	l.Must(l.Mesh.WaitCaughtUp(t.Context()))
	l.keepHistory("n2", "n3")
	l.Exec("n1", `TRUNCATE bag; INSERT INTO jobs VALUES (2, 'young')`)
	l.fork(`UPDATE jobs SET v = 'tail'; INSERT INTO bag VALUES ('tail')`, `INSERT INTO bag VALUES ('later')`)
	l.Exec("n1", `UPDATE jobs SET v = 'fork'; INSERT INTO bag VALUES ('fork')`)
	if r := l.merged("--dry-run"); len(r.Assumed) > 0 || !cmp.Equal(r.Undecided, map[string]int{"public.jobs": 1}) {
		t.Errorf("undecided are %v, assumed %v", r.Undecided, r.Assumed)
	}
	l.merged("--yes", "--prefer", "n1")
	l.allHave(map[string]string{"jobs": "(1,fork) (2,fork)", "bag": "(fork) (later) (tail)"})
	const written = `SELECT pg_xact_commit_timestamp(xmin)::text FROM jobs WHERE id = 1`
	if got, want := l.Text("n2", written), l.Text("n1", written); got != want {
		t.Errorf("the preferred row has the time %s, want %s", got, want)
	}
}
