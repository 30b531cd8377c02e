package member

import (
	"strings"
	"testing"

	"healer/config"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// In each group, a plain dump changes a constraint's name, makes an inherited constraint the table's own, or fails to load.
const namedNotNulls = `
CREATE TABLE orders (id int PRIMARY KEY, "A b" text NOT NULL); CREATE TABLE archive (LIKE orders);
CREATE TYPE pair AS (a int, b int); CREATE TABLE "z OF (" OF pair (a NOT NULL); CREATE TABLE copy_of_typed (LIKE "z OF (");

CREATE TABLE mother (a int); CREATE TABLE father (a int NOT NULL); CREATE TABLE child () INHERITS (mother, father);
CREATE TABLE grandchild (b int NOT NULL) INHERITS (child); CREATE TABLE a_copy (LIKE grandchild);
CREATE FOREIGN DATA WRAPPER w; CREATE SERVER s FOREIGN DATA WRAPPER w; CREATE FOREIGN TABLE abroad () INHERITS (mother, father) SERVER s;
ALTER TABLE mother ALTER a SET NOT NULL;

CREATE TABLE parts (a int, day date) PARTITION BY LIST (day); ALTER TABLE parts ADD CONSTRAINT whole NOT NULL a NOT VALID;
CREATE TABLE made PARTITION OF parts FOR VALUES IN ('2020-01-02'); CREATE TABLE valid (a int CONSTRAINT valid_one NOT NULL, day date);
CREATE TABLE attached (a int, day date) PARTITION BY LIST (a); CREATE TABLE leaf PARTITION OF attached DEFAULT;
ALTER TABLE attached ADD CONSTRAINT attached_one NOT NULL a NOT VALID; CREATE INDEX ON parts (a);
ALTER TABLE parts ATTACH PARTITION valid FOR VALUES IN ('2020-03-04'); ALTER TABLE parts ATTACH PARTITION attached DEFAULT;

CREATE TABLE one (a text COLLATE "C", b int); CREATE TABLE two (a text COLLATE "C"); CREATE TABLE both_ () INHERITS (one, two); CREATE TABLE below () INHERITS (both_);
ALTER TABLE two ADD CONSTRAINT second NOT NULL a NOT VALID; ALTER TABLE one ADD CONSTRAINT first NOT NULL a NOT VALID;
ALTER TABLE both_ ADD CONSTRAINT z_own NOT NULL b NOT VALID; ALTER TABLE one ADD CONSTRAINT a_later NOT NULL b NOT VALID;

CREATE TABLE later (PRIMARY KEY (b), c int NOT NULL) INHERITS (one); CREATE TABLE last () INHERITS (later); COMMENT ON CONSTRAINT first ON last IS 'kept';
CREATE TABLE checked () INHERITS (two, one); CREATE TABLE own (a text COLLATE "C" NOT NULL) INHERITS (checked);
CREATE TABLE numbered (n int); ALTER TABLE numbered ADD NOT NULL n NOT VALID; CREATE TABLE counting () INHERITS (numbered);
ALTER TABLE counting ALTER n SET NOT NULL, ALTER n ADD GENERATED ALWAYS AS IDENTITY;

CREATE TABLE lists (k int, v int NOT NULL) PARTITION BY LIST (k); CREATE TABLE list PARTITION OF lists (v NOT NULL) DEFAULT`

const describeTables = `SELECT to_jsonb(string_agg(line, E'\n' ORDER BY line)) FROM pg_class c, LATERAL (
	SELECT concat_ws(' ', relname, conname, pg_get_constraintdef(oid), conislocal, coninhcount, obj_description(oid)) FROM pg_constraint WHERE conrelid = c.oid
	UNION ALL SELECT concat_ws(' ', relname, attnum, attname, attislocal, attinhcount) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
	UNION ALL SELECT concat_ws(' ', relname, rank() OVER (ORDER BY inhseqno), inhparent::regclass, pg_get_expr(relpartbound, c.oid)) FROM pg_inherits WHERE inhrelid = c.oid
) l(line) WHERE relnamespace = 'public'::regnamespace`

// twoServers returns a filling of n2 from n1, and the directory of pg_dump.
func twoServers(t *testing.T) (*filling, string) {
	t.Helper()
	o := Options{Config: &config.Config{}, Servers: map[string]*postgres.Server{}}
	for _, name := range []string{"n1", "n2"} {
		pg := pgtest.Server(t, localpg.ServerOptions{Name: name, Major: 18})
		server, err := postgres.Open(name, pg.DSN())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(server.Close)
		o.Servers[name] = server
		o.Config.Nodes = append(o.Config.Nodes, config.Node{Name: name, DSN: pg.DSN()})
	}
	var bin string
	if err := o.Servers["n1"].JSON(t.Context(), &bin, "SELECT to_jsonb(setting) FROM pg_config WHERE name = 'BINDIR'"); err != nil {
		t.Fatal(err)
	}
	return &filling{run: &run{Options: o, source: "n1", node: "n2"}}, bin
}

func TestDumpKeepsNotNullConstraints(t *testing.T) {
	t.Parallel()
	r, bin := twoServers(t)
	onSource := filling{run: &run{Options: r.Options, node: "n1"}}
	if err := onSource.load(t.Context(), "SET search_path = public", namedNotNulls); err != nil {
		t.Fatal(err)
	}
	d, err := r.readDump(t.Context(), bin)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.load(t.Context(), d.beforeRows, "INSERT INTO public.parts DEFAULT VALUES; INSERT INTO public.below DEFAULT VALUES", d.afterRows); err != nil {
		t.Fatal(err)
	}
	described := map[string]string{}
	for name, server := range r.Servers {
		var text string
		if err := server.JSON(t.Context(), &text, describeTables); err != nil {
			t.Fatal(err)
		}
		described[name] = text + "\n"
	}
	for name, other := range map[string]string{"n1": "n2", "n2": "n1"} {
		for line := range strings.Lines(described[name]) {
			if !strings.Contains("\n"+described[other], "\n"+line) {
				t.Errorf("only on %s: %s", name, line)
			}
		}
	}
}
