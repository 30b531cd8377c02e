package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// A mesh of Spock heals the loss of a node with a gap on a laggard, and takes it back. The recovery
// slot that some versions of Spock keep for themselves stays. The test runs where
// HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestSpockHealsAndTakesBack(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	kept := c.Text("n2", "SELECT lsn::text FROM pg_create_logical_replication_slot('spk_recovery_app', 'spock_output')")
	c.startAll()
	c.lag(40)
	c.Exec("n1", "TRUNCATE entry")
	c.Exec("n1", "INSERT INTO entry VALUES ('n1', 1000, '{}')")
	c.CaughtUp("n1", "n2")
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	last := c.recovered("n2", "n1", "n2", "n3")
	t.Logf("%+v", last)
	c.equal("n2", "n3")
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
	if got := c.Text("n2", "SELECT confirmed_flush_lsn::text FROM pg_replication_slots WHERE slot_name = 'spk_recovery_app'"); got != kept {
		t.Errorf("Spock's own slot was at %s, and is at %s", kept, got)
	}
}

// Any node of a mesh of Spock may be lost, with a gap of every type and a partitioned table: it is
// healed and taken back.
func TestSpockHealsWhicheverIsLost(t *testing.T) {
	t.Parallel()
	// Spock up to 5.0.11 sends generated columns, and fails to apply them.
	schema := regexp.MustCompile(`,\s*twice numeric [^)]*\) STORED`).ReplaceAllString(anything, "")
	if schema == anything {
		t.Fatal("the table has no generated column any more")
	}
	c := newCluster(t, localpg.Options{Engine: localpg.Spock, Schema: []string{schema}}, nil)
	c.startAll()
	c.losesEach(false)
}

// A survivor changes rows of the lost node that another one lacks. For Spock that is an error, at
// which it disables the subscription. The recovery gives the laggard the rows, and enables it.
func TestSpockGoesOnBehindTheGap(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.startAll()
	c.lag(40)
	c.Exec("n2", "UPDATE account SET note = 'n2' WHERE id = 10001")
	c.Exec("n2", "UPDATE account SET amount = amount + 1 WHERE id BETWEEN 10002 AND 10010")
	c.Eventually("Spock disables the subscription of n3", func() error {
		if c.reads("n3", "n2") {
			return errors.New("it is enabled")
		}
		return nil
	})
	c.Exec("n2", "INSERT INTO entry VALUES ('n2', 1, '{}')")
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n2", "n1", "n2", "n3")
	c.CaughtUp("n2", "n3")
	c.equal("n2", "n3")
	if !c.reads("n3", "n2") {
		t.Error("n3 does not read from n2")
	}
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

// repeating is a mesh in which n2 receives again, once it has crashed, what it applies from now on.
type repeating struct {
	*cluster
	// slots has the content of the files of the slots from which n2 reads, by path.
	slots map[string][]byte
}

// newRepeating leaves the agents stopped, but they have run before: without a history, a deletion leaves no evidence.
func newRepeating(t *testing.T) repeating {
	t.Helper()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.startAll()
	for _, n := range c.Mesh.Names() {
		c.historyHolds(n, 0, 16)
	}
	c.stopAll()
	c.Exec("n1", "INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 3) i")
	c.CaughtUp("n1", "n2", "n3")
	c.Exec("n2", "CHECKPOINT")
	slots := map[string][]byte{}
	for _, n := range []string{"n1", "n3"} {
		slot := c.Text("n2", "SELECT sub_slot_name::text FROM spock.subscription WHERE sub_name = $1", "sub_n2_from_"+n)
		path := filepath.Join(c.Mesh.Node(n).DataDir(), "pg_replslot", slot, "state")
		content, err := os.ReadFile(path)
		c.Must(err)
		slots[path] = content
	}
	return repeating{cluster: c, slots: slots}
}

// crashWithN2 kills a node and n2, and starts them again, n2 first. A server saves a slot's position only now and then.
// The node's slot gets its earlier file back, so that the test does not depend on when that was.
func (c repeating) crashWithN2(node string) {
	c.Helper()
	for _, n := range []string{node, "n2"} {
		if err := c.Mesh.Kill(c.Context(), n); err != nil {
			c.Fatal(err)
		}
	}
	for path, content := range c.slots {
		if strings.HasPrefix(path, c.Mesh.Node(node).DataDir()) {
			c.Must(os.WriteFile(path, content, 0o600))
		}
	}
	for _, n := range []string{"n2", node} {
		if err := c.Mesh.Node(n).Start(c.Context()); err != nil {
			c.Fatal(err)
		}
	}
}

// n1 and n2 crash, and n2 receives n1's last transactions again. It has deleted two of their rows since:
// Spock fails at the UPDATE of one, and the INSERT brings the other one back.
func TestSpockGoesOnBehindWhatItRepeats(t *testing.T) {
	t.Parallel()
	c := newRepeating(t)
	c.Exec("n1", "WITH also AS (UPDATE account SET note = 'n1' WHERE id = 2) UPDATE account SET note = 'n1' WHERE id = 1")
	c.Exec("n1", "INSERT INTO account VALUES (4, 'n1', 4), (5, 'n1', 5)")
	c.CaughtUp("n1", "n2", "n3")
	c.Exec("n2", "DELETE FROM account WHERE id IN (1, 5)")
	c.CaughtUp("n1", "n2", "n3")
	c.crashWithN2("n1")
	c.Eventually("Spock disables the subscription of n2", func() error {
		if c.reads("n2", "n1") {
			return errors.New("it is enabled")
		}
		return nil
	})
	c.startAll()
	c.CaughtUp("n1", "n2", "n3")
	c.equal("n1", "n2", "n3")
	if got := c.Text("n2", "SELECT string_agg(id || coalesce(note, ''), ' ' ORDER BY id) FROM account"); got != "2n1 3 4" {
		t.Errorf("n2 has the accounts %s, want 2n1 3 4", got)
	}
}

// n2 and n3 crash, and n2 receives a DELETE of n3's again. Meanwhile n1 has inserted the row anew, so in
// Spock 5 the DELETE removes that one, and Spock fails at n1's next UPDATE of it. The row is taken from n1.
func TestSpockGoesOnBehindARepeatedDeletion(t *testing.T) {
	t.Parallel()
	c := newRepeating(t)
	c.Exec("n3", "DELETE FROM account WHERE id = 1")
	c.CaughtUp("n1", "n2", "n3")
	c.Exec("n1", "INSERT INTO account VALUES (1, 'n1', 10, 'anew')")
	c.CaughtUp("n1", "n2", "n3")
	c.crashWithN2("n3")
	c.CaughtUp("n2", "n3")
	removed := pgtest.Value[bool](c.Lab, "n2", "SELECT split_part(extversion, '.', 1)::int < 6 FROM pg_extension WHERE extname = 'spock'")
	if got := pgtest.Value[bool](c.Lab, "n2", "SELECT count(*) = 0 FROM account WHERE id = 1"); got != removed {
		t.Errorf("the repeated DELETE has removed the newer row: %t, want %t", got, removed)
	}
	c.Exec("n1", "UPDATE account SET amount = 11 WHERE id = 1")
	c.Exec("n1", "INSERT INTO entry VALUES ('n1', 1, '{}')")
	c.Eventually("n2 has the UPDATE, or Spock disables its subscription", func() error {
		if removed == c.reads("n2", "n1") || !removed && pgtest.Value[int64](c.Lab, "n2", "SELECT amount FROM account WHERE id = 1") != 11 {
			return errors.New("neither")
		}
		return nil
	})
	c.startAll()
	c.CaughtUp("n1", "n2", "n3")
	c.equal("n1", "n2", "n3")
	if got := c.Text("n2", "SELECT string_agg(id || ' ' || amount, ', ' ORDER BY id) FROM account"); got != "1 11, 2 2, 3 3" {
		t.Errorf("n2 has the accounts %s, want 1 11, 2 2, 3 3", got)
	}
}

// An UPDATE reaches n2 after the newer DELETE of its row. Spock fails at it again and again, and would
// receive nothing more of n1. So the row is put there for the update, and removed again at once.
func TestSpockGoesOnBehindADeletedRow(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.startAll()
	c.Exec("n1", "INSERT INTO account SELECT i, 'n1', i FROM generate_series(1, 3) i")
	c.CaughtUp("n1", "n2", "n3")
	c.Mesh.Link("n1", "n2").Cut()
	c.Exec("n1", "WITH also AS (UPDATE account SET note = 'n1' WHERE id = 2) UPDATE account SET note = 'n1' WHERE id = 1")
	c.CaughtUp("n1", "n3")
	c.Exec("n3", "DELETE FROM account WHERE id = 1")
	c.CaughtUp("n2", "n3")
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	c.Exec("n1", "INSERT INTO entry VALUES ('n1', 1, '{}')")
	c.Eventually("n2 goes on, and nothing is left to be compared", func() error {
		s, err := c.status("n2")
		switch {
		case err != nil:
			return err
		case pgtest.Value[int64](c.Lab, "n2", "SELECT count(*) FROM entry") != 1:
			return errors.New("n2 lacks what came later")
		case s.State != api.Healthy:
			return fmt.Errorf("%s: %v", s.State, s.Reasons)
		}
		return nil
	})
	c.equal("n1", "n2", "n3")
	if got := c.Text("n2", "SELECT string_agg(id || coalesce(note, ''), ' ' ORDER BY id) FROM account"); got != "2n1 3" {
		t.Errorf("n2 has the accounts %s, want 2n1 3", got)
	}
}

// A recovery also adds up columns that Spock adds up, each change once, whichever write of a row is
// the later one.
func TestSpockCarriesWhatIsAddedUp(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock, Schema: []string{
		`CREATE TABLE balance (id bigint PRIMARY KEY, amount bigint NOT NULL, rate numeric NOT NULL DEFAULT 0, note text,
			share real NOT NULL DEFAULT 0.1);
		 ALTER TABLE balance ALTER amount SET (log_old_value = true, delta_apply_function = spock.delta_apply),
			ALTER rate SET (log_old_value = true, delta_apply_function = spock.delta_apply), ALTER share` + asDelta,
	}}, nil)
	c.startAll()
	c.Exec("n1", "INSERT INTO balance SELECT i, 1000, 0.5, 'first' FROM generate_series(1, 4) i")
	c.lag(20)
	add := func(node string, id, amount int) {
		c.Exec(node, "UPDATE balance SET amount = amount + $2, rate = rate - 0.25, note = $3, "+
			"share = share + $2 / 7.0 WHERE id = $1", id, amount, node)
	}
	add("n3", 1, 1) // n1 writes the row later
	c.CaughtUp("n2", "n3")
	add("n1", 1, 10)
	add("n1", 2, 10)
	add("n1", 2, 20)
	add("n1", 3, 10)
	c.CaughtUp("n1", "n2")
	add("n3", 3, 1) // n1 wrote the row earlier
	add("n2", 3, 100)
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n2", "n1", "n2", "n3")
	c.selects("SELECT round(share::numeric, 3) FROM balance WHERE id = 3", "15.957", "n2", "n3")
	const balance = "SELECT string_agg(amount || ' ' || rate, ', ' ORDER BY id) FROM balance"
	for _, n := range []string{"n2", "n3"} {
		if got, want := c.Text(n, balance), "1011 0.00, 1030 0.00, 1111 -0.25, 1000 0.5"; got != want {
			t.Errorf("%s has %s, want %s", n, got, want)
		}
	}
	c.equal("n2", "n3")
}

// A table is altered in the gap, with DDL that Spock replicates. The recovery stops until the
// statements of the remedy were run on the laggard, and carries what was written before and after.
func TestSpockCarriesAcrossDDL(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.altered()
	c.Eventually("the recovery stops at the DDL", func() error {
		last := c.last("n2", "n3")
		remedy, ok := strings.CutPrefix(last.Hint, "on n3: ")
		if !ok || !strings.Contains(last.Error, "ADD COLUMN extra") || last.Transactions != 21 {
			return fmt.Errorf("the last recovery is %+v", last)
		}
		sql, _, _ := strings.Cut(remedy, "; and run the recovery again")
		c.script("n3", sql)
		return nil
	})
	c.hasAltered()
}

// If the cluster file allows it, the recovery alters the table itself.
func TestSpockAppliesDDL(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock}, nil)
	c.cfg.Recovery.DDL = config.ApplyDDL
	c.altered()
	c.hasAltered()
}

// altered makes a gap of n1 on n3, in which n1 alters a table with replicated DDL, and kills n1.
func (c *cluster) altered() {
	c.Helper()
	for _, n := range c.Mesh.Names() {
		for _, s := range []string{"spock.enable_ddl_replication", "spock.include_ddl_repset"} {
			c.Exec(n, "ALTER SYSTEM SET "+s+" = on")
		}
		c.Exec(n, "SELECT pg_reload_conf()")
		c.Eventually("the servers have read their configuration", func() error {
			if got := c.Text(n, "SELECT current_setting('spock.include_ddl_repset')"); got != "on" {
				return errors.New(n + " has it " + got)
			}
			return nil
		})
	}
	c.startAll()
	c.lag(20)
	c.Exec("n1", "UPDATE account SET note = 'before' WHERE id = 500")
	c.Exec("n1", "ALTER TABLE account ADD COLUMN extra text")
	c.Exec("n1", "UPDATE account SET extra = 'after' WHERE id = 501")
	c.CaughtUp("n1", "n2")
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		c.Fatal(err)
	}
}

// hasAltered checks that the recovery ends, with what n1 wrote before and after it altered the
// table.
func (c *cluster) hasAltered() {
	c.Helper()
	c.recovered("n2", "n1", "n2", "n3")
	c.equal("n2", "n3")
	if got := c.Text("n3", "SELECT string_agg(concat(note, extra), ' ' ORDER BY id) FROM account WHERE id IN (500, 501)"); got != "before after" {
		c.Errorf("n3 has %s", got)
	}
}

// Five nodes of which two lag, a database whose name needs quotes, a replicated sequence, and a
// recovery slot that is older than Healer.
func TestSpockOfFive(t *testing.T) {
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Spock, Nodes: 5, Database: "Shop-1", Schema: []string{"CREATE SEQUENCE ticket"}}, nil)
	for _, n := range c.Mesh.Names() {
		c.Exec(n, "SELECT spock.repset_add_seq('default', 'ticket')")
	}
	c.Exec("n2", "SELECT pg_create_logical_replication_slot($1, 'spock_output')", topology.RecoverySlotName("Shop-1", "n2", "n3"))
	c.startAll()
	c.lag(40)
	c.Mesh.Link("n1", "n4").Cut()
	c.Exec("n1", "INSERT INTO account VALUES (60001, 'n1', 1, 'late')")
	c.Exec("n1", "SELECT setval('ticket', 5000)")
	c.Exec("n1", "SELECT spock.sync_seq('ticket')")
	c.CaughtUp("n1", "n2", "n5")
	if err := c.Mesh.Kill(context.Background(), "n1"); err != nil {
		t.Fatal(err)
	}
	c.recovered("n2", "n1", "n2", "n3", "n4", "n5")
	c.equal("n2", "n3", "n4", "n5")
	if last := pgtest.Value[int64](c.Lab, "n3", "SELECT last_value FROM ticket"); last < 5000 {
		t.Errorf("the sequence is at %d", last)
	}
	if err := c.Mesh.Heal(); err != nil {
		t.Fatal(err)
	}
	if err := c.Mesh.Node("n1").Start(context.Background()); err != nil {
		t.Fatal(err)
	}
	c.rejoined("n1")
	c.CaughtUp(c.Mesh.Names()...)
	c.equal(c.Mesh.Names()...)
}
