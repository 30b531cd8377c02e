package clustertest

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// A mesh of pglogical heals the loss of a node as one of PostgreSQL's own does, and takes
// it back: with a table of which a part is replicated, a TRUNCATE, a sequence, and DDL, for
// which it waits until a person has done it.
func TestPglogicalHealsAndTakesBack(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Pglogical, Schema: []string{
		"CREATE TABLE part (k bigint PRIMARY KEY, v text, inner_note text); CREATE SEQUENCE ticket",
	}}, nil)
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `SELECT pglogical.replication_set_remove_table('default', 'part');
			SELECT pglogical.replication_set_add_table('default', 'part', columns := '{k,v}', row_filter := 'v <> ''secret''');
			SELECT pglogical.replication_set_add_sequence('default', 'ticket')`)
	}
	c.startAll()
	c.lag(40)
	c.Exec("n1", "TRUNCATE entry")
	c.Exec("n1", "INSERT INTO entry VALUES ('n1', 1000, '{}')")
	c.Exec("n1", `INSERT INTO part VALUES (1, 'a', 'mine'), (2, 'secret', 'mine'), (3, NULL, 'mine'), (4, 'b', 'mine')`)
	c.Exec("n1", `UPDATE part SET v = 'A' WHERE k = 1; UPDATE part SET v = 'secret' WHERE k = 4; DELETE FROM part WHERE k = 2`)
	c.Exec("n1", `SELECT setval('ticket', 500); SELECT pglogical.synchronize_sequence('ticket')`)
	c.Exec("n1", `SELECT pglogical.replicate_ddl_command('CREATE TABLE public.later (k bigint PRIMARY KEY)')`)
	c.Exec("n1", "INSERT INTO entry VALUES ('n1', 1001, '{}')")
	c.CaughtUp("n1", "n2")
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}

	// The DDL stops it, and the remedy is one that can be followed.
	mark := c.stopped("CREATE TABLE public.later", "n2", "n3")
	if n := pgtest.Value[int64](c.Lab, "n3", "SELECT count(*) FROM entry WHERE no = 1001"); n != 0 {
		t.Error("what comes behind the DDL was carried before it")
	}
	c.Exec("n3", "CREATE TABLE public.later (k bigint PRIMARY KEY)")
	c.Exec("n3", "SELECT pg_replication_origin_create('"+mark+"')")
	c.recovered("n2", "n1", "n2", "n3")
	c.equal("n2", "n3")
	const part = "SELECT coalesce(string_agg(p::text, ' ' ORDER BY k), '') FROM part p"
	if a, b := c.Text("n2", part), c.Text("n3", part); a != b || a != "(1,A,) (4,b,)" {
		t.Errorf("of the table n2 has %s, and n3 %s", a, b)
	}
	if last := pgtest.Value[int64](c.Lab, "n3", "SELECT last_value FROM ticket"); last < 500 {
		t.Errorf("the sequence is at %d", last)
	}
	// The extension's own tables are not written to.
	for n, want := range map[string]int64{"n2": 1, "n3": 0} {
		if q := pgtest.Value[int64](c.Lab, n, "SELECT count(*) FROM pglogical.queue WHERE message_type = 'Q'"); q != want {
			t.Errorf("the queue of %s has %d commands, want %d", n, q, want)
		}
	}

	c.Exec("n2", "INSERT INTO entry VALUES ('n2', 1, '{}')")
	c.Exec("n3", "INSERT INTO entry VALUES ('n3', 1, '{}')")
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")
	c.CaughtUp("n1", "n2", "n3")
	c.equal("n1", "n2", "n3")
}

// stopped waits until a recovery has ended by a message of the queue, and returns the mark
// that the remedy names.
func (c *cluster) stopped(command string, agents ...string) (mark string) {
	c.Helper()
	c.Eventually("the recovery stops at the message", func() error {
		last := c.last(agents...)
		if !strings.Contains(last.Error, command) {
			return fmt.Errorf("the last recovery is %+v", last)
		}
		mark = regexp.MustCompile(`healer:done:[^']+`).FindString(last.Hint)
		return nil
	})
	if mark == "" {
		c.Fatal("the remedy names no mark")
	}
	return mark
}

// Rows that drift apart are found on pglogical as on PostgreSQL's own replication.
func TestPglogicalComparesRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for name, compares := range map[string]func(*testing.T, string){"found": driftingRows, "repaired": repairedRows, "whole": wholeTables} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compares(t, localpg.Pglogical)
		})
	}
}

const customers = "SELECT string_agg(name, ' ' ORDER BY id) FROM customer"

// withCustomers is a mesh of pglogical that resolves conflicts in this way, and whose agents repair rows.
func withCustomers(t *testing.T, resolution string) *cluster {
	t.Helper()
	c := newCluster(t, localpg.Options{
		Engine: localpg.Pglogical, Conf: map[string]string{"pglogical.conflict_resolution": resolution},
		Schema: []string{"CREATE TABLE customer (id serial PRIMARY KEY, name text)"},
	}, nil)
	c.cfg.Profile = config.HandsOff
	c.cfg.Verification = config.Verification{
		Mode: config.VerifyContinuously, Repair: config.RepairRows, Interval: time.Second, MaxRowsPerSecond: 2000,
	}
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	return c
}

// crossing runs a statement on n1 and then one on n2, before either has the other's. n3 gets the second first.
func (c *cluster) crossing(onN1, onN2 string) {
	c.Helper()
	c.CaughtUp()
	for _, l := range [][2]string{{"n1", "n2"}, {"n1", "n3"}, {"n2", "n1"}} {
		c.Mesh.Link(l[0], l[1]).Cut()
	}
	c.Exec("n1", onN1)
	c.Exec("n2", onN2)
	c.CaughtUp("n2", "n3")
	c.Must(c.Mesh.Heal())
	c.CaughtUp()
}

// Two customers with one number both stay, while two updates of one customer are repaired.
func TestPglogicalKeepsRecordsWithOneNumber(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for resolution, want := range map[string][2]string{"apply_remote": {"bob", "ann"}, "keep_local": {"ann", "bob"}} {
		t.Run(resolution, func(t *testing.T) {
			t.Parallel()
			c := withCustomers(t, resolution)
			c.crossing("INSERT INTO customer (name) VALUES ('ann')", "INSERT INTO customer (name) VALUES ('bob')")
			c.statusHas("shared_sequence")
			c.Exec("n1", "INSERT INTO customer (name) VALUES ('cy')")
			c.crossing("UPDATE customer SET name = 'early' WHERE id = 2", "UPDATE customer SET name = 'late' WHERE id = 2")
			c.selects(customers, want[0]+" late", "n1")
			c.selects(customers, want[1]+" late", "n2")
		})
	}
}

// All nodes have the write that the operator wants to win, so the later one is not put back.
func TestPglogicalLetsTheFirstUpdateWin(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := withCustomers(t, "first_update_wins")
	c.crossing("INSERT INTO customer VALUES (2, 'first')", "INSERT INTO customer VALUES (2, 'second')")
	c.passesRounds("n2", 4)
	c.selects(customers, "first")
}

// A repaired row has another replication origin, so the only writer's next UPDATE would be a conflict.
func TestPglogicalIsNotStoppedByARepair(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := withCustomers(t, "error")
	c.Exec("n3", `CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
		CREATE TRIGGER skip BEFORE UPDATE ON customer FOR EACH ROW
			WHEN (NEW.name = 'skipped' AND inet_client_port() IS NULL) EXECUTE FUNCTION skip();
		ALTER TABLE customer ENABLE REPLICA TRIGGER skip`)
	c.Exec("n1", "INSERT INTO customer VALUES (1, 'new')")
	c.Exec("n1", "UPDATE customer SET name = 'skipped'")
	c.statusHas("public.customer(id=1)")
	c.passesRounds("n1", 2)
	c.Exec("n1", "UPDATE customer SET name = 'last'")
	c.selects(customers, "last")
}
