package nodes_test

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// What a database gathers over the years does not keep a node from being added, with or without its schema.
func TestAddTakesAnOldDatabase(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	const tables = `CREATE TABLE customer (id int PRIMARY KEY, city text DEFAULT 'Zürich');
		CREATE TABLE purchase (id int PRIMARY KEY, customer int REFERENCES customer, total int);
		CREATE MATERIALIZED VIEW totals AS SELECT customer, sum(total) FROM purchase GROUP BY 1;
		CREATE MATERIALIZED VIEW best AS SELECT max(sum) FROM totals;
		CREATE UNLOGGED TABLE cache (id int PRIMARY KEY)`
	const notValid = `ALTER TABLE purchase ADD CONSTRAINT positive CHECK (total > 0) NOT VALID; COMMENT ON CONSTRAINT positive ON purchase IS 'since May'`
	l := newLabOf(t, localpg.Options{Major: 16, Schema: []string{"CREATE SCHEMA \"Odd\"; " + tables}})
	l.unlink()
	l.Exec("n1", `SET session_replication_role = replica; INSERT INTO customer VALUES (1); INSERT INTO purchase VALUES (1, 1, -5), (2, 99, 7);
		REFRESH MATERIALIZED VIEW totals; REFRESH MATERIALIZED VIEW best; SELECT lo_from_bytea(0, 'contract'); `+notValid)
	l.Exec("n3", notValid)
	pgtest.NeedsMajors(t, 18)
	newer, err := localpg.Find(18)
	l.Must(err)
	add := func(name string, more ...string) []string {
		return append([]string{"add", name, "--yes", "--pg-bin", newer.BinDir, "--dsn", fmt.Sprint("host=127.0.0.1 port=", l.Mesh.Node(name).Port())}, more...)
	}
	_, out, say := l.run(t.Context(), "", add("n2", "--dry-run")...)
	for _, named := range []string{"1 large objects", "rows: public.cache\n", "public.totals, public.best"} {
		if !strings.Contains(out, named) {
			t.Errorf("the dry run does not say %q:\n%s%s", named, out, say)
		}
	}
	l.killAt("copy", add("n2")...)
	const all = `SELECT concat((SELECT string_agg(p::text, ' ' ORDER BY id) FROM purchase p), (TABLE best), (SELECT city FROM customer),
		(SELECT string_agg(concat(pg_get_constraintdef(oid), obj_description(oid)), ', ' ORDER BY conname) FROM pg_constraint WHERE connamespace = 'public'::regnamespace),
		(SELECT count(*) FROM pg_replication_origin WHERE roname LIKE 'healer:unindexed%'))`
	for _, n := range []string{"n2", "n3"} {
		l.ok(&struct{}{}, add(n)...)
		if got, want := l.Text(n, all), l.Text("n1", all); got != want {
			t.Errorf("%s has\n%s\nn1\n%s", n, got, want)
		}
	}
}
