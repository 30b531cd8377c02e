package clustertest

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// oneWriter starts a cluster with writers: primary, whose primary n1 has a counter at 0.
func oneWriter(t *testing.T, opts localpg.Options) *cluster {
	t.Helper()
	opts.Schema = append(opts.Schema, "CREATE SEQUENCE invoice")
	c := newCluster(t, opts, nil)
	c.cfg.Writers = config.WritersPrimary
	c.Exec("n1", "INSERT INTO account VALUES (1, 'counter')")
	c.CaughtUp()
	for _, n := range c.Mesh.Names() { // for the replica trigger, which writes
		c.Exec(n, "CREATE ROLE app LOGIN")
		c.Exec(n, "ALTER ROLE postgres SET default_transaction_read_only = off")
		c.Exec(n, "GRANT ALL ON account, invoice TO app")
	}
	c.startWithPrimary()
	return c
}

// anyHost is the connection string of an application that finds the primary by itself.
func (c *cluster) anyHost() string {
	var hosts, ports []string
	for _, s := range c.Mesh.Nodes() {
		hosts, ports = append(hosts, "127.0.0.1"), append(ports, strconv.Itoa(s.Port()))
	}
	return fmt.Sprintf("%s host=%s port=%s user=app target_session_attrs=read-write", c.Mesh.Node("n1").DSN(), strings.Join(hosts, ","), strings.Join(ports, ","))
}

func (c *cluster) connect(dsn string) *pgx.Conn {
	c.Helper()
	conn, err := pgx.Connect(c.Context(), dsn)
	c.Must(err)
	c.Cleanup(func() { postgres.Hangup(conn.PgConn()) })
	return conn
}

// writesOn checks that pgx and libpq find that node, and that each counts on from want.
func (c *cluster) writesOn(node string, want int) *pgx.Conn {
	c.Helper()
	const sql = increment + " RETURNING concat_ws(' ', inet_server_port(), amount)"
	conn, port := c.connect(c.anyHost()), c.Mesh.Node(node).Port()
	var got string
	c.Must(conn.QueryRow(c.Context(), sql).Scan(&got))
	psql := filepath.Join(c.Text(node, "SELECT setting FROM pg_config WHERE name = 'BINDIR'"), "psql")
	said, err := exec.CommandContext(c.Context(), psql, "-XqAt", "-c", sql, c.anyHost()).CombinedOutput()
	if all, right := got+", "+string(said), fmt.Sprintf("%d %d, %[1]d %[3]d\n", port, want+1, want+2); err != nil || all != right {
		c.Fatalf("port and counter of pgx and libpq are %q, want %q: %v", all, right, err)
	}
	return conn
}

func (c *cluster) readOnly(node string) string {
	c.Helper()
	conn := c.connect(c.Mesh.Node(node).DSN() + " user=app")
	defer postgres.Hangup(conn.PgConn())
	return conn.PgConn().ParameterStatus("default_transaction_read_only")
}

func (c *cluster) handOver(from, to string) {
	c.Helper()
	c.Eventually("the switchover is not refused, as it may be on a crowded machine", func() error {
		_, err := api.PostSwitchover(c.Context(), api.NewClient(nil), c.api(from), apiToken, api.SwitchoverRequest{Node: to})
		if err != nil && strings.Contains(err.Error(), to+" is the elected primary") {
			return nil // an earlier request has had its effect after all
		}
		return err
	})
}

func (c *cluster) allWritable() {
	c.Helper()
	c.Eventually("all servers are writable", func() error {
		for _, n := range c.Mesh.Names() {
			if c.readOnly(n) != "off" {
				return errors.New(n + " is read-only")
			}
		}
		return nil
	})
}

// TestOnlyThePrimaryTakesWrites: clients need no load balancer, through a switchover and a crash.
func TestOnlyThePrimaryTakesWrites(t *testing.T) {
	t.Parallel()
	c := oneWriter(t, localpg.Options{})
	old := c.writesOn("n1", 0)
	c.Must(old.PgConn().Exec(c.Context(), "SELECT setval('invoice', 500); COMMIT; BEGIN").Close())
	c.handOver("n1", "n3")
	if _, err := old.Exec(c.Context(), increment); err == nil {
		t.Error("a transaction has outlived the switchover")
	}
	var invoice int
	c.Must(c.writesOn("n3", 2).QueryRow(c.Context(), "SELECT nextval('invoice')").Scan(&invoice))
	if invoice != 501 {
		t.Errorf("invoice %d follows 500", invoice)
	}

	c.CaughtUp()
	c.Must(c.Mesh.Kill(c.Context(), "n3"))
	next := c.oneOf("n1", "n2")
	c.Must(c.stop("n3"), c.Mesh.Node("n3").Start(c.Context()))
	if c.readOnly("n3") != "on" {
		t.Error("the old primary has started writable")
	}
	c.writesOn(next, 4)

	c.stopAll()
	c.cfg.Writers = ""
	c.startAll()
	c.allWritable()
}

func TestUninstallLeavesClientsOnThePrimary(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := oneWriter(t, localpg.Options{})
	c.handOver("n1", "n2")
	c.writesOn("n2", 0)
	c.selects("SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:owed:%'", "0")
	c.Must(c.stop("n1"), c.stop("n3"), c.stop("n2"))
	c.uninstall("--yes")
	c.Eventually("only n2 is writable", func() error {
		if got := c.readOnly("n1") + c.readOnly("n2") + c.readOnly("n3"); got != "onoffon" {
			return errors.New("default_transaction_read_only is " + got)
		}
		return nil
	})
	c.writesOn("n2", 2)
	if left := c.ours(); strings.Contains(left, "healer") {
		t.Errorf("left: %s", left)
	}
}

// behindAtHandover moves the role from n1 to n2 while n3 lacks n1's last write, and has n2 build on that write.
func (c *cluster) behindAtHandover() {
	c.Helper()
	c.Mesh.Link("n1", "n3").Cut()
	c.writesOn("n1", 0)
	c.handOver("n1", "n2")
	c.writesOn("n2", 2)
	c.fails("n3", "/writable", "it was lagging when the primary changed")
}

// TestThirdNodeAppliesTermsInOrder: its link from the new primary is held, so nothing has to be repaired.
func TestThirdNodeAppliesTermsInOrder(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := oneWriter(t, localpg.Options{})
	c.Exec("n3", `CREATE FUNCTION forward() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
		IF NEW.amount < OLD.amount THEN RAISE LOG 'went back'; END IF; RETURN NEW; END $$`)
	c.Exec("n3", "CREATE TRIGGER forward BEFORE UPDATE ON account FOR EACH ROW EXECUTE FUNCTION forward()")
	c.Exec("n3", "ALTER TABLE account ENABLE REPLICA TRIGGER forward")
	since := c.Mesh.Node("n3").Mark()
	c.behindAtHandover()
	if n := c.counter("n3"); n != 0 {
		t.Errorf("n3 has %d before the writes of n1", n)
	}
	c.Must(c.Mesh.Link("n1", "n3").Heal())
	c.passes("n3", "/writable")
	c.handOver("n2", "n3")
	c.writesOn("n3", 4)
	if strings.Contains(c.Mesh.Node("n3").Logged(since), "went back") {
		t.Error("n3 has applied an older write over a newer one")
	}
}

// TestThirdNodeOutOfOrderIsCompared: where its link is not held it is not writable until it has been repaired.
func TestThirdNodeOutOfOrderIsCompared(t *testing.T) {
	pgtest.Exhaustive(t)
	for _, engine := range []string{localpg.Native, localpg.Pglogical} {
		t.Run(engine, func(t *testing.T) {
			t.Parallel()
			c := oneWriter(t, localpg.Options{Engine: engine})
			c.behindAtHandover()
			c.Eventually("n3 has the writes of n2, because no hold lasts for ever", func() error {
				if n := c.counter("n3"); n != 4 {
					return fmt.Errorf("it has %d", n)
				}
				return nil
			})
			c.Must(c.Mesh.Link("n1", "n3").Heal())
			c.passes("n3", "/writable")
			c.CaughtUp()
			if n := c.counter("n3"); n != 4 {
				t.Errorf("n3 is writable with %d of 4 increments", n)
			}
		})
	}
}

// TestServerThatRefusesWritesLosesTheRole, and the status is critical while clients that follow the role have no primary.
func TestServerThatRefusesWritesLosesTheRole(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := withPrimary(t, localpg.Options{})
	c.Exec("n1", "ALTER DATABASE "+c.Text("n1", "SELECT current_database()::text")+" SET default_transaction_read_only = on")
	c.Eventually("n2 is the primary", func() error {
		conn := c.connect(c.Mesh.Node("n1").DSN())
		defer conn.Close(context.Background())
		if _, err := conn.Exec(c.Context(), increment); err == nil {
			t.Fatal("n1 takes writes")
		}
		_ = c.check("n1", "/primary") // as a load balancer does
		return c.check("n2", "/primary")
	})
	c.fails("n1", "/writable", "its sessions are read-only")

	c.Must(c.Mesh.Kill(c.Context(), "n2"), c.Mesh.Kill(c.Context(), "n3"))
	c.Eventually("the status names the lack of a primary", func() error {
		_ = c.check("n1", "/primary")
		s, err := c.status("n1")
		if err == nil && (s.State != api.Critical || !strings.Contains(s.Reasons[0], "(no_primary): no node is writable")) {
			err = fmt.Errorf("it is %s: %v", s.State, s.Reasons)
		}
		return err
	})
}

// TestStoppingPrimaryFinishesItsDeployment: its successor has the new table when the agent has gone.
func TestStoppingPrimaryFinishesItsDeployment(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Writers, c.cfg.Schema.Heal, c.cfg.Detection.EvidenceTTL = config.WritersPrimary, config.HealSchema, 5*time.Second
	c.startWithPrimary()
	c.handOver("n1", "n2") // which waits until the agents know the schemas
	c.Exec("n2", "CREATE TABLE plan AS SELECT generate_series(1, 10) AS id")
	c.Must(c.stop("n2"))
	if c.Text("n1", "SELECT coalesce(to_regclass('plan')::text, '')") == "" {
		t.Error("the agent has stopped before its table was carried")
	}
	if n := pgtest.Value[int64](c.Lab, c.oneOf("n1", "n3"), "SELECT count(*) FROM plan"); n != 10 {
		t.Errorf("the new primary serves with %d of 10 rows", n)
	}
}
