package clustertest

import (
	"testing"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestUnsentWriteOverwritesNoNewerRow: what a returned node had not sent arrives, but a counter that has gone on
// elsewhere never goes back, not even until a repair.
func TestUnsentWriteOverwritesNoNewerRow(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{}, nil)
	c.cfg.Profile = config.HandsOff
	c.Exec("n1", "INSERT INTO account VALUES (1, 'counter'), (2, 'untouched')")
	c.CaughtUp()
	survivors := []string{"n2", "n3"}
	for _, n := range survivors {
		c.Exec(n, `CREATE SEQUENCE setbacks;
			CREATE FUNCTION count_setback() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('public.setbacks'); RETURN NULL; END $$;
			CREATE TRIGGER setback AFTER UPDATE ON account FOR EACH ROW WHEN (NEW.amount < OLD.amount) EXECUTE FUNCTION count_setback();
			ALTER TABLE account ENABLE ALWAYS TRIGGER setback`)
	}
	c.startAll()
	for _, n := range survivors {
		c.Mesh.Link("n1", n).Cut()
	}
	c.Exec("n1", "UPDATE account SET amount = amount + 1")
	c.Must(c.Mesh.Kill(c.Context(), "n1"))
	for _, n := range survivors {
		c.Mesh.Link("n1", n).Sever()
		c.Must(c.Mesh.Link("n1", n).Heal())
	}
	c.recovered("n2", "n1", survivors...)
	for range 20 {
		c.Exec("n2", increment)
	}
	c.CaughtUp("n2", "n3")
	c.Must(c.Mesh.Node("n1").Start(c.Context()))
	c.rejoined("n1")
	c.CaughtUp()
	for _, n := range c.Mesh.Names() {
		if got := pgtest.Value[string](c.Lab, n, "SELECT string_agg(amount::text, ' ' ORDER BY id) FROM account"); got != "20 1" {
			t.Errorf("%s has the amounts %s, want 20 1", n, got)
		}
	}
	for _, n := range survivors {
		if pgtest.Value[bool](c.Lab, n, "SELECT is_called FROM setbacks") {
			t.Errorf("the counter went back on %s", n)
		}
	}
}

// The survivors migrate while n1 is down with unsent rows. One of those loses to a later write, and a duplicate keeps
// the migration from n1 until the rejoin resolves it.
func TestUnsentRowsArriveConverted(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	c := newCluster(t, localpg.Options{Schema: []string{`
		CREATE TABLE items (id int PRIMARY KEY, price int, name text, draft text);
		INSERT INTO items SELECT i, i, 'o' FROM generate_series(1, 3) i;
		CREATE TABLE tags (id int PRIMARY KEY); CREATE SEQUENCE euros;
		CREATE TABLE keyless (n int); ALTER TABLE keyless REPLICA IDENTITY FULL; INSERT INTO keyless VALUES (1);
		CREATE TABLE alike (n int); ALTER TABLE alike REPLICA IDENTITY FULL;
		CREATE SEQUENCE alike_writes; CREATE FUNCTION count_write() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM nextval('public.alike_writes'); RETURN NULL; END $$;
		CREATE TRIGGER counted AFTER INSERT OR DELETE ON alike FOR EACH ROW EXECUTE FUNCTION count_write();
		ALTER TABLE alike ENABLE REPLICA TRIGGER counted;
		CREATE FUNCTION count_euros() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
			PERFORM nextval('public.euros') WHERE length(to_jsonb(NEW) ->> 'price') < 3; RETURN NULL; END $$;
		CREATE TRIGGER euros AFTER INSERT OR UPDATE ON items FOR EACH ROW EXECUTE FUNCTION count_euros();
		ALTER TABLE items ENABLE REPLICA TRIGGER euros`}}, nil)
	c.cfg.Profile, c.cfg.Links.Heal = config.HandsOff, config.HealLinks
	c.cfg.Schema = config.Schema{Heal: config.HealSchema, Triggers: true}
	c.startAll()
	c.selects("SELECT count(*) > 0 FROM pg_event_trigger", "true")
	c.selects("SELECT healer_ddl.active()", "true")
	c.statusHas()
	survivors := []string{"n2", "n3"}
	for _, n := range survivors {
		c.Mesh.Link("n1", n).Cut()
	}
	c.Exec("n1", `UPDATE items SET name = 'late', price = price + 4 WHERE id < 3;
		INSERT INTO items VALUES (9, 9, 'late'); INSERT INTO tags VALUES (1)`)
	c.Exec("n1", `INSERT INTO keyless VALUES (10), (20); UPDATE keyless SET n = n + 1; UPDATE keyless SET n = n + 1;
		DELETE FROM keyless WHERE n = 22; INSERT INTO alike VALUES (1), (1)`)
	c.Must(c.Mesh.Kill(c.Context(), "n1"))
	for _, n := range survivors {
		c.Mesh.Link("n1", n).Sever()
		c.Must(c.Mesh.Link("n1", n).Heal())
	}
	c.recovered("n2", "n1", survivors...)
	c.Exec("n2", "INSERT INTO tags VALUES (1)")
	c.Exec("n2", "ALTER TABLE items ALTER price TYPE bigint USING price * 100")
	c.Exec("n2", "ALTER TABLE items DROP draft; ALTER TABLE items RENAME name TO title")
	c.Exec("n2", "ALTER TABLE keyless ADD m int; UPDATE keyless SET m = -n; ALTER TABLE keyless ALTER m SET NOT NULL")
	c.Exec("n2", `ALTER TABLE alike ADD token uuid; UPDATE alike SET token = gen_random_uuid();
		ALTER TABLE alike ALTER token SET NOT NULL`)
	c.CaughtUp(survivors...)
	c.Exec("n3", "UPDATE items SET title = 'newer' WHERE id = 2")
	c.Must(c.Mesh.Node("n1").Start(c.Context()))
	c.selects("SELECT title FROM items WHERE id = 1", "late", "n3")
	c.Exec("n3", "UPDATE items SET price = price + 1 WHERE id = 1")
	c.selects("SELECT count(*) FROM pg_replication_origin WHERE roname ^@ 'healer:schema:'", "0")
	c.rejoined("n1")
	c.selects("SELECT string_agg(items::text, '' ORDER BY id) FROM items", "(1,501,late)(2,200,newer)(3,300,o)(9,900,late)")
	c.selects("SELECT is_called FROM euros", "false")
	c.selects("SELECT string_agg(keyless::text, '' ORDER BY n) FROM keyless", "(3,-3)(12,-12)")
	// Equal rows arrive with their own tokens, so that no repair follows.
	c.selects("SELECT string_agg(token::text, '' ORDER BY token) FROM alike",
		c.Text("n1", "SELECT string_agg(token::text, '' ORDER BY token) FROM alike"))
	c.selects("SELECT concat(count(DISTINCT token), ' ', (SELECT last_value FROM alike_writes)) FROM alike", "2 2", survivors...)
}
