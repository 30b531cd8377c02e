package clustertest

import (
	"fmt"
	"strings"
	"testing"

	"healer/api"
	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// newRecording is a cluster whose agents have switched the event triggers on.
func newRecording(t *testing.T, conf map[string]string) *cluster {
	c := newCluster(t, localpg.Options{Conf: conf, Schema: []string{"CREATE TABLE items (id int PRIMARY KEY, price int); INSERT INTO items VALUES (1, 7)"}}, nil)
	c.cfg.Schema = config.Schema{Heal: config.HealSchema, Triggers: true}
	c.startAll()
	c.selects("SELECT count(*) FROM pg_event_trigger", "7")
	c.selects("SELECT healer_ddl.active()", "true")
	return c
}

// selects waits until a query selects that on these nodes, or else on all.
func (c *cluster) selects(query, want string, nodes ...string) {
	c.Helper()
	if len(nodes) == 0 {
		nodes = c.Mesh.Names()
	}
	for _, node := range nodes {
		c.Eventually(query+" on "+node, func() error {
			got, err := localpg.Value[string](c.Context(), c.Mesh.Node(node), "SELECT coalesce(("+query+")::text, 'NULL')")
			if err == nil && got != want {
				err = fmt.Errorf("got %s, want %s", got, want)
			}
			return err
		})
	}
}

// statusHas waits until a reason of the status has all these texts; without any, until it is healthy.
func (c *cluster) statusHas(texts ...string) {
	c.Helper()
	c.Eventually(fmt.Sprint("the status has ", texts), func() error {
		s, err := c.status("n1")
		found := len(texts) > 0 || s.State == api.Healthy
		for _, text := range texts {
			found = found && strings.Contains(fmt.Sprint(s.Reasons), text)
		}
		if err == nil && !found {
			err = fmt.Errorf("%s: %v", s.State, s.Reasons)
		}
		return err
	})
}

const unrecorded = "SET LOCAL healer.record_ddl = off; "

func TestStatusIsNotHealthyWhileALateRowDiffers(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newRecording(t, nil)
	c.statusHas()
	c.stopAll() // so that the migration takes no lock
	c.Must(c.Mesh.Follow(t.Context(), "n2", "n1", false))
	c.Exec("n1", "ALTER TABLE items ADD token uuid NOT NULL DEFAULT gen_random_uuid()")
	c.Exec("n2", "INSERT INTO items (id) VALUES (99)")
	c.Must(c.Mesh.Follow(t.Context(), "n2", "n1", true))
	const token = "SELECT to_jsonb(items) ->> 'token' FROM items WHERE id = 99"
	c.selects("SELECT ("+token+") IS NOT NULL", "true")
	c.startAll()
	c.statusHas()
	if want := c.Text("n1", token); c.Text("n2", token) != want || c.Text("n3", token) != want {
		t.Error("the late row differs under a healthy status")
	}
}

func TestConversionWithoutOtherWritersLeavesNoLateRows(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newRecording(t, nil)
	c.Exec("n2", "INSERT INTO items VALUES (2, 0)")
	c.selects("SELECT count(*) FROM items", "2")
	c.Exec("n1", "ALTER TABLE items ALTER price TYPE bigint USING price * 100")
	c.selects("SELECT sum(price) FROM items", "700")
	c.Eventually("agents have checked the conversion", func() error {
		s, err := c.status("n1")
		if strings.Contains(fmt.Sprint(s.Reasons), "late_rows") {
			t.Fatal(s.Reasons)
		}
		if left := c.Text("n2", "SELECT count(*)::text FROM pg_replication_origin WHERE roname ~ '^healer:schema:'"); left != "0" {
			return fmt.Errorf("%s marks are left", left)
		}
		return err
	})
}

func TestRecordedChangeIsNotCarriedFromTheCatalogs(t *testing.T) {
	t.Parallel()
	c := newRecording(t, nil)
	c.Must(c.Mesh.Follow(t.Context(), "n3", "n1", false))
	const unlocked = "SELECT healer_ddl.note('waived', 'on'); " // as if no agent had answered
	c.Exec("n1", unlocked+"ALTER TABLE items ALTER price TYPE bigint USING price * 100")
	c.Exec("n1", unrecorded+"CREATE VIEW by_plan AS SELECT 1")
	c.selects("to_regclass('by_plan')", "by_plan", "n2")
	c.selects("SELECT pg_typeof(price) FROM items", "integer", "n3")
	c.Must(c.Mesh.Follow(t.Context(), "n3", "n1", true))
	c.selects("to_regclass('by_plan')", "by_plan")
	c.selects("SELECT price FROM items", "700")
	c.statusHas()
}

func TestStatusNamesTheStatementThatANodeRefuses(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newRecording(t, nil)
	c.Exec("n3", unrecorded+"SELECT pg_replication_origin_create('by hand'), pg_replication_origin_session_setup('by hand'); INSERT INTO items VALUES (2, -1)")
	c.Exec("n1", "CREATE TABLE ledger AS SELECT 2 AS version; ALTER TABLE items ADD CHECK (price > 0)")
	c.statusHas("n3 cannot apply a schema change from n1 (SQLSTATE 23514): ALTER TABLE items ADD CHECK (price > 0)")
	c.selects("to_regclass('ledger')", "NULL", "n3")
	c.Exec("n3", "DELETE FROM items WHERE id = 2")
	c.selects("SELECT version FROM ledger", "2")
	c.statusHas()
}

func TestRecordThatBuildsOnAnUnrecordedChange(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newRecording(t, nil)
	c.Exec("n1", unrecorded+`ALTER TABLE items ADD cents int; RESET healer.record_ddl;
		ALTER TABLE items RENAME cents TO minor; ALTER TABLE items ALTER price TYPE bigint USING price * 100; INSERT INTO items VALUES (2, 900, 1)`)
	c.selects("SELECT string_agg(items::text, '' ORDER BY id) FROM items", "(1,700,)(2,900,1)")
	c.statusHas()
}

func TestStatementOutlastsTheSendersTimeout(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newRecording(t, map[string]string{"wal_sender_timeout": "3s"})
	c.Exec("n1", `CREATE FUNCTION slow(int) RETURNS bigint IMMUTABLE LANGUAGE sql AS 'SELECT 100::bigint * $1 FROM pg_sleep(4)';
		ALTER TABLE items ALTER price TYPE bigint USING slow(price);
		CREATE TABLE bulk (id int PRIMARY KEY, v text); INSERT INTO bulk SELECT i, repeat('x', 1000) FROM generate_series(1, 30000) i`)
	c.selects("SELECT price || ' ' || (SELECT count(*) FROM bulk) FROM items", "700 30000")
	c.statusHas()
}
