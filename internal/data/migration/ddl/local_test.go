package ddl_test

import (
	"slices"
	"strings"
	"testing"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/lab/localpg/pgtest"
)

const withLocalObjects = `CREATE TABLE item (id int PRIMARY KEY, v int); CREATE VIEW listed AS SELECT 1 AS id;
	CREATE SCHEMA own; CREATE TYPE own.mood AS ENUM ('ok');
	CREATE TABLE own.t (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
	CREATE FUNCTION own.f(int) RETURNS int IMMUTABLE RETURN 1;
	CREATE FUNCTION own.g() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';`

// shared is the node's side without what stays on it.
func (n *node) shared() ddl.Side {
	local := []string{"own"}
	return ddl.Side{Was: n.was.Without(local), Now: n.read().Without(local)}
}

func TestDependentsStayOnTheirNode(t *testing.T) {
	t.Parallel()
	s := start(t, 0)
	const moody = `CREATE TABLE a (m own.mood) PARTITION BY LIST (m); CREATE TABLE b PARTITION OF a DEFAULT;`
	// compared has the names of the objects that sql adds to the comparison.
	for name, c := range map[string]struct{ before, sql, compared string }{
		"views": {sql: `CREATE VIEW a AS TABLE own.t; CREATE MATERIALIZED VIEW b AS TABLE a; CREATE INDEX ON b (id)`},
		"parts": {sql: `CREATE TRIGGER a AFTER INSERT ON item EXECUTE FUNCTION own.g(); CREATE INDEX ON item (own.f(v));
			CREATE POLICY a ON item USING (own.f(v) = 1); CREATE RULE a AS ON DELETE TO item DO DELETE FROM own.t;
			CREATE STATISTICS a ON (own.f(v)) FROM item`},
		"types": {sql: `CREATE DOMAIN a own.mood[]; CREATE TYPE b AS (a a); CREATE FUNCTION c(b) RETURNS int RETURN 1`},
		"tables": {sql: moody + `CREATE TABLE c PARTITION OF own.t DEFAULT; CREATE TABLE d (id serial, m own.mood);
			CREATE TABLE e () INHERITS (d); CREATE VIEW f AS SELECT id FROM e`},
		"temporary": {sql: `CREATE TEMP TABLE t (); CREATE FUNCTION a() RETURNS bigint RETURN (SELECT count(*) FROM t);
			CREATE FUNCTION pg_temp.f(int) RETURNS int IMMUTABLE RETURN 1; CREATE INDEX ON item (pg_temp.f(v))`},
		"repack": {
			pgtest.Repack, pgtest.Repacking("item") + `CREATE VIEW a AS TABLE repack.log_1;
			CREATE INDEX index_1 ON item (v); CREATE INDEX index_1a ON item (v)`, "index_1a",
		},
		"no repack": {"", `CREATE SCHEMA repack; CREATE INDEX index_1 ON item (v)`, "index_1 repack"},
		"extension": {"", `CREATE EXTENSION citext SCHEMA own; CREATE DOMAIN a own.citext`, "a citext"},
		"default and constraint": {"", `CREATE TABLE a (b int DEFAULT own.f(1) CONSTRAINT c REFERENCES own.t,
			d int GENERATED ALWAYS AS (own.f(b)) STORED)`, "a b c d"},
		"published parent":    {moody, `CREATE PUBLICATION p FOR TABLE a`, "a b m m"},
		"published partition": {moody, `CREATE PUBLICATION p FOR TABLE b`, "a b m m"},
		"published schema":    {moody, `CREATE PUBLICATION p FOR TABLES IN SCHEMA public`, "a b m m"},
		"all published":       {moody, `CREATE PUBLICATION p FOR ALL TABLES`, "a b m m"},
		"subscribed":          {moody, `INSERT INTO pg_subscription_rel VALUES (1, 'b'::regclass, 'r')`, "a b m m"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t, s, "")
			n.run(withLocalObjects + c.before)
			n.was = n.read()
			n.run(c.sql)
			side := n.shared()
			if got := onlyIn(side.Now, side.Was); got != c.compared {
				t.Errorf("newly compared: %q, want %q", got, c.compared)
			}
			if got := onlyIn(side.Was, side.Now); got != "" {
				t.Errorf("no longer compared: %s", got)
			}
		})
	}
}

func onlyIn(a, b *catalog.Snapshot) string {
	var names []string
	for _, o := range a.Objects {
		if o.Name != "" && !slices.ContainsFunc(b.Objects, func(x *catalog.Object) bool { return x.ID == o.ID }) {
			names = append(names, o.Name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func TestWhatComesToStayIsNotDropped(t *testing.T) {
	t.Parallel()
	s := start(t, 0)
	for name, c := range map[string]struct{ before, sql string }{
		"view":          {sql: `CREATE OR REPLACE VIEW listed AS SELECT id FROM own.t`},
		"partition":     {sql: `ALTER TABLE own.t ATTACH PARTITION item DEFAULT`},
		"column":        {`ALTER TABLE item ADD n serial`, `ALTER TABLE item ADD m own.mood`},
		"an older file": {before: `CREATE VIEW a AS TABLE own.t`},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPair(t, s, s, withLocalObjects+c.before)
			p.a.run(c.sql)
			a, b := p.a.shared(), p.b.shared()
			for range 2 {
				if plan := append(p.plan(a, b), p.plan(b, a)...); len(plan) > 0 {
					t.Fatal(script(plan))
				}
				a.Was, b.Was = ddl.NewBases(a, b)
			}
		})
	}
}
