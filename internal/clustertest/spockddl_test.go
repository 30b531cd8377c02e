package clustertest

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/text/remedy"
	"healer/postgres/grants"
)

// newAutomatic returns a Spock cluster that replicates the DDL of new sessions.
func newAutomatic(t *testing.T, schema string) *cluster {
	t.Helper()
	conf := map[string]string{"spock.include_ddl_repset": "on"}
	c := newCluster(t, localpg.Options{Engine: localpg.Spock, Conf: conf, Schema: []string{schema}}, nil)
	for _, n := range c.Mesh.Names() {
		c.Exec(n, `ALTER DATABASE app SET spock.enable_ddl_replication = on`)
	}
	return c
}

// After a crash, n1 gets migrations again that it has applied. Those of n2 disable the subscription. At n3's row with a
// column that is gone, the worker fails for ever.
func TestSpockRepeatsDDL(t *testing.T) {
	t.Parallel()
	c := newAutomatic(t, `CREATE TABLE a (k int PRIMARY KEY, v int); CREATE TABLE b (k int PRIMARY KEY, old int)`)
	c.Exec("n1", `CHECKPOINT`)
	slots := map[string]string{}
	for _, n := range []string{"n2", "n3"} {
		slots[n] = c.Text("n1", `SELECT sub_slot_name::text FROM spock.subscription WHERE sub_name = '`+
			localpg.SubscriptionName("n1", n)+`'`)
		c.Exec(n, `SELECT pg_copy_logical_replication_slot($1, 'unconfirmed')`, slots[n])
	}
	c.script("n2", `INSERT INTO a VALUES (1, 1)`)
	c.script("n2", `ALTER TABLE a ADD w int`)
	c.script("n2", `ALTER TABLE a ADD x int`)
	c.script("n2", `CREATE TABLE price (cents int PRIMARY KEY); INSERT INTO price VALUES (1)`)
	c.script("n2", `ALTER TABLE price ALTER cents TYPE bigint USING cents * 100`)
	c.script("n3", `INSERT INTO a VALUES (3, 3)`)
	c.script("n3", `INSERT INTO b VALUES (1, 1)`)
	c.script("n3", `ALTER TABLE b DROP old`)
	c.CaughtUp()
	c.Exec("n1", `SELECT pg_switch_wal()`)
	c.Must(c.Mesh.Kill(t.Context(), "n1"))
	for n, slot := range slots {
		c.Eventually("the slot is free", func() error {
			return c.Mesh.Exec(t.Context(), n, `SELECT pg_drop_replication_slot('`+slot+`')`)
		})
		c.Exec(n, `SELECT pg_copy_logical_replication_slot('unconfirmed', $1)`, slot)
		c.Exec(n, `SELECT pg_drop_replication_slot('unconfirmed')`)
	}
	c.script("n2", `ALTER TABLE a ADD y int; INSERT INTO a (k, y) VALUES (2, 2)`)
	c.script("n3", `INSERT INTO b VALUES (2)`)
	c.Must(c.Mesh.Node("n1").Start(t.Context()))
	c.awaitDisabled("n1")
	c.startAll()
	c.allHave(`SELECT string_agg(a::text, ' ' ORDER BY k) FROM a`, "(1,1,,,) (2,,,,2) (3,3,,,)")
	c.allHave(`SELECT string_agg(b::text, ' ' ORDER BY k) FROM b`, "(1) (2)")
	c.allHave(`SELECT string_agg(cents::text, ' ') FROM price`, "100")
}

func (c *cluster) awaitDisabled(node string) {
	c.Helper()
	c.Eventually("Spock disables a subscription", func() error {
		if pgtest.Value[bool](c.Lab, node, `SELECT bool_and(sub_enabled) FROM spock.subscription`) {
			return errors.New("all are enabled")
		}
		return nil
	})
}

// n3 gets a transaction of n2 before the DDL of n1 that it builds on.
func TestSpockOvertakesDDL(t *testing.T) {
	t.Parallel()
	const create = `CREATE TABLE late (k int PRIMARY KEY, v int)`
	for name, o := range map[string]struct{ schema, first, second, want string }{
		"table":  {`SELECT`, create, `INSERT INTO late VALUES (1, 2)`, "(1,2)"},
		"DDL":    {`SELECT`, create, `ALTER TABLE late ADD w int; INSERT INTO late VALUES (1, 2, 3)`, "(1,2,3)"},
		"column": {create + `; INSERT INTO late VALUES (1, 2)`, `ALTER TABLE late ADD w int`, `UPDATE late SET w = 3`, "(1,2,3)"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newAutomatic(t, o.schema)
			c.cfg.Verification = config.Verification{Repair: config.RepairRows, Interval: time.Second}
			c.startAll()
			for _, n := range c.Mesh.Names() {
				c.historyHolds(n, 0, 16)
			}
			c.Must(c.Mesh.Follow(t.Context(), "n3", "n1", false))
			c.script("n1", o.first)
			c.CaughtUp("n1", "n2")
			c.script("n2", o.second)
			c.printed("status", `(DDL has yet to reach n3, wait for it)`)
			c.Must(c.Mesh.Follow(t.Context(), "n3", "n1", true))
			c.CaughtUp("n1", "n3")
			c.allHave(`SELECT coalesce(string_agg(late::text, ' '), '') FROM late`, o.want)
		})
	}
}

// printed waits until a command's output matches the pattern, and returns its first group.
func (c *cluster) printed(command, pattern string) (found string) {
	c.Helper()
	c.Eventually("healer "+command+" prints "+pattern, func() error {
		_, said := c.command(strings.Fields(command)...)
		groups := regexp.MustCompile(pattern).FindStringSubmatch(said)
		if groups == nil {
			return errors.New(said)
		}
		found = groups[1]
		return nil
	})
	return found
}

// The SQL that Healer prints for one node changes no other.
func TestSpockRemediesStayLocal(t *testing.T) {
	t.Parallel()
	c := newAutomatic(t, `CREATE TABLE a (k serial PRIMARY KEY)`)
	c.startAll()
	for _, n := range []string{"n1", "n3"} {
		c.script(n, remedy.Unreplicated+`ALTER TABLE a ADD tag text; CREATE VIEW tags AS SELECT tag FROM a`)
	}
	c.script("n1", `INSERT INTO a VALUES (1, 'x')`)
	c.script("n2", c.printed("status", `n1 -> n2: .*run on n2: (.*)`))
	c.script("n2", c.printed("schema diff", `(?s)(.*CREATE .*VIEW.*;)`))
	c.script("n2", c.printed("doctor", `on n2: (.*ALTER SEQUENCE.*)`))
	c.script("n2", grants.Script("somebody"))
	c.script("n2", `INSERT INTO a VALUES (2)`)
	c.allHave(`SELECT count(*)::text FROM a WHERE k = 2`, "1")
	c.allHave(`SELECT count(*)::text FROM spock.queue`, "0")
	c.answers("schema diff", 0)
}
