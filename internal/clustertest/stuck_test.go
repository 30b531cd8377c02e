package clustertest

import (
	"fmt"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/events"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

func onEngines(t *testing.T, test func(t *testing.T, engine string)) {
	t.Helper()
	pgtest.Exhaustive(t)
	for name, engine := range map[string]string{"native": localpg.Native, "pglogical": localpg.Pglogical} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, engine)
		})
	}
}

// failsAt waits until the last plan has failed with these words.
func (c *cluster) failsAt(words string) {
	c.Helper()
	c.Eventually("a plan fails at "+words, func() error {
		if last := c.last("n2", "n3"); last.State != api.RecoveryFailed || !strings.Contains(last.Error, words) {
			return fmt.Errorf("the last one is %+v", last)
		}
		return nil
	})
}

// returnsAndWrites starts n1, and waits until a new write of it is on all nodes.
func (c *cluster) returnsAndWrites() {
	c.Helper()
	c.Must(c.Mesh.Heal())
	c.Must(c.Mesh.Node("n1").Start(c.Context()))
	c.Exec("n1", "INSERT INTO entry VALUES ('back', 1, '{}')")
	c.selects("SELECT count(*) FROM entry WHERE region = 'back'", "1")
}

// onReplay makes n3 run a statement when Healer, and not an apply worker, writes the tenth entry. The table arrived
// notes each entry that is committed there.
func (c *cluster) onReplay(statement string) {
	c.Helper()
	c.Exec("n3", `CREATE UNLOGGED TABLE arrived (no bigint);
		CREATE FUNCTION arrive() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			IF NEW.no = 10 AND inet_client_port() IS NOT NULL THEN `+statement+`; END IF;
			INSERT INTO public.arrived SELECT NEW.no WHERE NEW.region = 'n1';
			RETURN NEW;
		END $$;
		CREATE TRIGGER arrive BEFORE INSERT ON entry FOR EACH ROW EXECUTE FUNCTION arrive();
		ALTER TABLE entry ENABLE REPLICA TRIGGER arrive`)
}

// The node that returns sends what the replay has left, and no transaction arrives twice. A survivor's later write,
// which the laggard has skipped or stopped at, is not lost either.
func sendsTheRest(t *testing.T, engine string) {
	t.Helper()
	c := newCluster(t, localpg.Options{Engine: engine}, nil)
	c.cfg.Profile = config.HandsOff
	c.startWithPrimary()
	c.onReplay("RAISE 'not by Healer'")
	c.lag(20)
	c.Exec("n2", "UPDATE account SET note = 'later' WHERE id = 10015")
	want := c.rows("n2")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.failsAt("not by Healer")
	c.selects("SELECT count(*) FROM entry", "10", "n3")
	c.returnsAndWrites()
	c.selects("SELECT count(*) || ' ' || count(DISTINCT no) FROM arrived", "20 20", "n3")
	c.Exec("n3", "DROP TABLE arrived; DROP FUNCTION arrive CASCADE")
	c.Exec("n1", "DELETE FROM entry WHERE region = 'back'")
	c.rejoined("n1")
	c.CaughtUp()
	c.leftovers(0, "n2", "n3")
	for _, n := range c.Mesh.Names() {
		if c.rows(n) != want {
			t.Errorf("%s does not have what clients have committed", n)
		}
	}
}

func TestReturnedNodeSendsTheRestOfItsGap(t *testing.T) {
	t.Parallel()
	onEngines(t, sendsTheRest)
}

func TestSpockSendsTheRestOfItsGap(t *testing.T) {
	t.Parallel()
	sendsTheRest(t, localpg.Spock)
}

// No subscription may deliver a tail that is left out, so the laggard has to wait, but only the laggard.
func TestStuckLaggardGetsNoTail(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Schema: []string{"DROP FUNCTION receive CASCADE"}}, nil) // it writes
	c.cfg.Writers = config.WritersPrimary
	c.startWithPrimary()
	const writing = "SET TRANSACTION READ WRITE; "
	c.script("n3", writing+"ALTER TABLE entry ADD CONSTRAINT refuses CHECK (no <> 10)")
	c.lag(20)
	c.Mesh.Link("n1", "n2").Cut()
	c.Exec("n1", "INSERT INTO entry VALUES ('tail', 1, '{}')")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.failsAt("refuses")
	c.passes("n2", "/primary")
	c.Must(c.Mesh.Heal())
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.selects("SELECT bool_and(subenabled) FROM pg_subscription", "true", "n2")
	c.selects("SELECT count(*) FROM entry", "20", "n1", "n2")
	c.script("n3", writing+"ALTER TABLE entry DROP CONSTRAINT refuses")
	c.rejoined("n1")
	c.selects("SELECT count(*) FROM entry", "20")
	c.equal("n1", "n2", "n3")
}

// The step would try again for hours.
func TestStalledRecoveryKeepsNoNodeOut(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.startAll()
	c.onReplay("RAISE deadlock_detected")
	c.lag(20)
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.selects("SELECT count(*) FROM entry", "10", "n3")
	c.returnsAndWrites()
	c.selects("SELECT count(*) || ' ' || count(DISTINCT no) FROM arrived", "20 20", "n3")
}

// One of two laggards stops at a conflict. The row stays for the operator, and everything else arrives.
func TestStoppedConflictKeepsNoNodeOut(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Nodes: 4}, nil)
	c.cfg.Recovery.Conflicts = config.StopAtConflict
	c.startAll()
	c.clash()
	c.Mesh.Link("n1", "n4").Cut()
	c.Exec("n1", "INSERT INTO entry VALUES ('n1', 1000, '{}')")
	c.CaughtUp("n1", "n2")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.failsAt("update_newer")
	c.returnsAndWrites()
	c.selects("SELECT count(*) FROM entry", "22")
	c.statusHas("public.account: 1 rows differ")
	c.selects("SELECT note FROM account WHERE id = 2", "n3", "n2")
}

// A statement that an operator has run is not sent again, and the next one needs no operator.
func TestPglogicalSendsOnlyTheDDLThatIsNotDone(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Engine: localpg.Pglogical}, nil)
	c.startAll()
	c.lag(5)
	create := func(table string) string { return "CREATE TABLE public." + table + " (k int PRIMARY KEY)" }
	queue := func(table string) string { return "SELECT pglogical.replicate_ddl_command('" + create(table) + "');" }
	paste := func(table string) {
		mark := c.stopped(create(table), "n2", "n3")
		c.Exec("n3", create(table)+"; SELECT pg_replication_origin_create('"+mark+"')")
	}
	c.Exec("n1", queue("a")+queue("b"))
	c.Exec("n1", queue("c"))
	c.CaughtUp("n1", "n2")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	paste("a")
	c.Must(c.Mesh.Heal())
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.Eventually("the rejoin waits for the rest of the transaction", func() error {
		if said := c.said("n1"); !strings.Contains(said, "a part of it was run on n3 by hand") {
			return fmt.Errorf("the last plan is %+v", c.last("n1"))
		}
		return nil
	})
	paste("b")
	c.leftovers(0, "n2", "n3")
	c.selects("SELECT count(*) FROM a, b, c", "0")
}

// A row that n3 refuses is reported, and holds up neither other rows, nor the rejoin, nor the next recovery.
func holdsUpNothing(t *testing.T, engine string) {
	t.Helper()
	c := newCluster(t, localpg.Options{Engine: engine}, nil)
	c.startAll()
	kinds := c.kinds("n2")
	c.lag(20)
	c.Exec("n2", `UPDATE account SET note = 'refused' WHERE id = 10001; UPDATE entry SET body = '"later"' WHERE no = 1`)
	c.CaughtUp("n2", "n3")
	c.Exec("n3", "ALTER TABLE account ADD CONSTRAINT refuses CHECK (note <> 'refused')")
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.failsAt("public.account: 1 rows differ")
	c.leftovers(1, "n2", "n3")
	c.selects("SELECT body FROM entry WHERE no = 1", `"later"`, "n3")
	c.returnsAndWrites()
	c.selects("SELECT count(*) FROM pg_replication_origin WHERE roname ~ '^healer:owed'", "1", "n2")
	c.statusHas("public.account: 1 rows differ")
	if got := kinds(); got[events.RecoveryIncomplete] != 1 || got[events.RecoveryVerified] != 0 {
		t.Errorf("events: %v", got)
	}

	// A transaction that found no row has not moved n3's progress, so the refused UPDATE could be part of the next gap.
	c.Exec("n2", "INSERT INTO entry VALUES ('sent', 1, '{}')")
	c.CaughtUp()
	c.Mesh.Link("n2", "n3").Cut()
	c.Exec("n2", "INSERT INTO entry VALUES ('n2', 1, '{}')")
	c.CaughtUp("n2", "n1")
	c.Must(c.Mesh.Kill(t.Context(), "n2"))
	c.selects("SELECT count(*) FROM entry WHERE region = 'n2'", "1", "n3")
	c.leftovers(1, "n1", "n3")

	c.Exec("n3", "ALTER TABLE account DROP CONSTRAINT refuses")
	c.Must(c.Mesh.Heal())
	c.Must(c.Mesh.Node("n2").Start(t.Context()))
	c.rejoined("n2")
	c.selects("SELECT note FROM account WHERE id = 10001", "refused")
}

func TestUnrepairedRowHoldsUpNothing(t *testing.T) {
	t.Parallel()
	onEngines(t, holdsUpNothing)
}

// During a pause no recovery begins, so the successor is certain to fence the primary first.
func TestRecoveryIsReportedOnceAfterATakeover(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Schema: []string{"DROP FUNCTION receive CASCADE"}}, nil) // it writes
	c.cfg.Writers = config.WritersPrimary
	c.startWithPrimary()
	c.Exec("n1", "INSERT INTO entry VALUES ('n1', 1, '{}')")
	c.CaughtUp()
	c.mustSteer("n2", api.Pause, api.SteerRequest{})
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	c.oneOf("n2", "n3")
	c.mustSteer("n2", api.Resume, api.SteerRequest{})
	id := c.recovered("n2", "n1", "n2", "n3").ID
	c.Must(c.stop("n2"))
	c.start("n2")
	c.recovered("n2", "n1", "n2", "n3")
	c.oneOf("n2", "n3")
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.rejoined("n1")
	runs := map[string]bool{}
	for _, r := range c.runs(id) {
		runs[r.Run] = true
	}
	if _, err := c.past("n2", events.RecoveryVerified); err != nil || len(runs) != 1 {
		t.Errorf("%d runs have reported the recovery: %v", len(runs), err)
	}
}
