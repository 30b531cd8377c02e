package integrity_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/integrity"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// breaking is a schema with one constraint, and changes that break it as an apply worker would.
type breaking struct {
	name, schema, applied string
	// table has got writes to the rows with these keys, of which each has commas between its values.
	table, columns string
	keys           []string
	// scanned and written are the rows that each way of checking finds.
	scanned, written string
	// byKeys is ShownByKeys. mend ends the violation.
	byKeys bool
	mend   string
	major  int
}

func breakings() []breaking {
	const users = `CREATE TABLE p (id int PRIMARY KEY, code text UNIQUE); INSERT INTO p VALUES (1, 'a'), (2, 'b');`
	return []breaking{
		{
			name: "a deleted parent, without an index, far into the table",
			schema: users + `CREATE TABLE c (id int PRIMARY KEY, "the p" int REFERENCES p, pad char(900)) WITH (fillfactor = 10);
				INSERT INTO c SELECT i, 2, '' FROM generate_series(1, 2100) i; INSERT INTO c VALUES (0, 1), (-1, NULL)`,
			applied: `DELETE FROM p WHERE id = 1`, table: "p", columns: "id", keys: []string{"1", "2"},
			scanned: "(id)=(0) with (the p)=(1)", written: "(id)=(0) with (the p)=(1)", byKeys: true, mend: `INSERT INTO p VALUES (1)`,
		},
		{
			name: "a child whose parent is referenced by another column", schema: users + `CREATE TABLE c (id int PRIMARY KEY, code text COLLATE "POSIX" REFERENCES p (code))`,
			applied: `INSERT INTO c VALUES (1, 'a'), (2, 'z')`, table: "c", columns: "id", keys: []string{"1", "2", "3"},
			scanned: "(id)=(2) with (code)=(z)", written: "(id)=(2) with (code)=(z)", mend: `UPDATE c SET code = 'b'`,
		},
		{
			name: "children without a key", schema: users + `CREATE TABLE c (p int REFERENCES p); INSERT INTO c VALUES (1), (1), (2)`,
			applied: `DELETE FROM p WHERE id = 1`, table: "p", columns: "id", keys: []string{"1"},
			scanned: "(p)=(1)", written: "(p)=(1)", byKeys: true, mend: `DELETE FROM c WHERE p = 1`,
		},
		{
			name: "a key that is NOT VALID", schema: users + `CREATE TABLE c (id int PRIMARY KEY, p int); INSERT INTO c VALUES (1, 1), (9, 9); ALTER TABLE c ADD FOREIGN KEY (p) REFERENCES p NOT VALID`,
			applied: `UPDATE c SET p = p`, table: "c", columns: "id", keys: []string{"1", "9"}, byKeys: true,
		},
		{
			name: "a deleted parent of a key that is NOT VALID", schema: users + `CREATE TABLE c (id int PRIMARY KEY, p int); INSERT INTO c VALUES (1, 1), (9, 9); ALTER TABLE c ADD FOREIGN KEY (p) REFERENCES p NOT VALID`,
			applied: `DELETE FROM p`, table: "p", columns: "id", keys: []string{"1", "2"}, written: "(id)=(1) with (p)=(1)", byKeys: true, mend: `INSERT INTO p VALUES (1)`,
		},
		{
			name: "partitions, and NULL under MATCH SIMPLE",
			schema: `CREATE TABLE p (a int, b text, PRIMARY KEY (b, a)) PARTITION BY LIST (a); CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 PARTITION OF p DEFAULT;
				CREATE TABLE c (id int PRIMARY KEY, a int, b text, FOREIGN KEY (a, b) REFERENCES p (a, b)) PARTITION BY RANGE (id);
				CREATE TABLE c1 PARTITION OF c FOR VALUES FROM (0) TO (2); CREATE TABLE c2 PARTITION OF c DEFAULT;
				INSERT INTO p VALUES (1, 'x'), (2, 'x'); INSERT INTO c VALUES (1, 2, 'x'), (2, 1, 'x'), (3, 7, NULL)`,
			applied: `DELETE FROM p1`, table: "p1", columns: "b,a", keys: []string{"x,1"},
			scanned: "(id)=(2) with (a, b)=(1, x)", written: "(id)=(2) with (a, b)=(1, x)", byKeys: true, mend: `UPDATE c SET b = NULL`,
		},
		{
			name: "a table that references itself", schema: `CREATE TABLE c (id int PRIMARY KEY, up int REFERENCES c); INSERT INTO c VALUES (1, NULL), (2, 1), (3, 3)`,
			applied: `DELETE FROM c WHERE id = 1`, table: "c", columns: "id", keys: []string{"1", "3"},
			scanned: "(id)=(2) with (up)=(1)", written: "(id)=(2) with (up)=(1)", byKeys: true, mend: `DELETE FROM c`,
		},
		{
			name: "a temporal key", major: 18,
			schema: `CREATE TABLE p (id int4range, at int4range, PRIMARY KEY (id, at WITHOUT OVERLAPS)); INSERT INTO p VALUES ('[1,2)', '[0,5)'), ('[1,2)', '[5,9)');
				CREATE TABLE c (n int PRIMARY KEY, id int4range, at int4range, FOREIGN KEY (id, PERIOD at) REFERENCES p (id, PERIOD at));
				INSERT INTO c VALUES (1, '[1,2)', '[1,6)'), (2, '[1,2)', '[3,8)')`,
			applied: `UPDATE p SET at = '[5,7)' WHERE at = '[5,9)'`, table: "p", columns: "id,at", keys: []string{"[1;2),[5;9)", "[1;2),[5;7)"},
			scanned: "(n)=(2) with (id, at)=([1,2), [3,8))", written: "(n)=(2) with (id, at)=([1,2), [3,8))", byKeys: true, mend: `DELETE FROM c WHERE n = 2`,
		},
		{
			name: "a deferrable unique constraint", schema: `CREATE TABLE c (id int PRIMARY KEY, k varchar(9), i int, UNIQUE NULLS NOT DISTINCT (k, i) DEFERRABLE)`,
			applied: `INSERT INTO c VALUES (1, 'a', NULL), (2, 'a', NULL), (3, 'a', 1)`, table: "c", columns: "id", keys: []string{"2", "3"},
			scanned: "(id)=(1) with (k, i)=(a, null); (id)=(2) with (k, i)=(a, null)", written: "(id)=(2) with (k, i)=(a, null)", byKeys: true, mend: `DELETE FROM c WHERE id = 1`,
		},
		{
			name: "a deferrable primary key", schema: `CREATE TABLE c (id int PRIMARY KEY DEFERRABLE, v int)`,
			applied: `INSERT INTO c VALUES (1, 1), (1, 2), (2, 3)`, scanned: "(id)=(1)", mend: `DELETE FROM c WHERE v = 2`,
		},
		{
			name: "a deferrable exclusion constraint", schema: `CREATE TABLE c (id int PRIMARY KEY, a int, b int, live bool, EXCLUDE USING gist (int4range(a, b) WITH &&) WHERE (live) DEFERRABLE)`,
			applied: `INSERT INTO c VALUES (1, 1, 5, true), (2, 4, 6, true), (3, 7, 9, true), (4, 7, 9, false)`, table: "c", columns: "id", keys: []string{"2", "3", "4"},
			scanned: "(id)=(1) with (int4range(a, b))=([1,5)); (id)=(2) with (int4range(a, b))=([4,6))", written: "(id)=(2) with (int4range(a, b))=([4,6))",
			byKeys: true, mend: `UPDATE c SET live = false WHERE id = 1`,
		},
	}
}

func TestBrokenConstraintsAreFound(t *testing.T) {
	t.Parallel()
	server := pgtest.Server(t, localpg.ServerOptions{})
	conn, err := pgconn.Connect(t.Context(), server.DSN())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(t.Context()) //nolint:errcheck // the server ends with the test
	for i, b := range breakings() {
		if b.major <= server.Major() {
			t.Run(b.name, func(t *testing.T) { b.run(t, conn, fmt.Sprint("s", i)) })
		}
	}
}

func (b breaking) run(t *testing.T, conn *pgconn.PgConn, schema string) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	exec := func(sql string) {
		t.Helper()
		must(conn.Exec(t.Context(), "SET LOCAL search_path = "+schema+"; "+sql).Close())
	}
	exec("CREATE SCHEMA " + schema + "; " + b.schema)
	exec("SET LOCAL session_replication_role = replica; " + b.applied)
	var replicated []topology.TableName
	for _, name := range []string{"p", "p1", "p2", "c", "c1", "c2"} {
		replicated = append(replicated, topology.TableName{Schema: schema, Name: name})
	}
	all, err := integrity.ReadConstraints(t.Context(), conn, replicated)
	must(err)
	if len(all) != 1 || all[0].ShownByKeys() != b.byKeys {
		t.Fatalf("the constraints are %+v", all)
	}
	c := all[0]
	expect := func(how string, rows []integrity.Offender, want string) {
		t.Helper()
		breach, names := c.Breach(rows, 10), []string{}
		for _, row := range breach.Rows {
			names = append(names, breach.Name(row))
		}
		if got := strings.Join(names, "; "); got != want {
			t.Errorf("%s: %q, want %q", how, got, want)
		}
	}
	var scanned []integrity.Offender
	for page, more := int64(0), c.Valid; more; more = page > 0 {
		var found []integrity.Offender
		found, page, err = c.Scan(t.Context(), conn, page, 10)
		must(err)
		scanned = append(scanned, found...)
	}
	expect("scanned", scanned, b.scanned)
	written, err := c.Written(t.Context(), conn, topology.TableName{Schema: schema, Name: b.table}, strings.Split(b.columns, ","), b.parsedKeys(), b.parsedKeys(), 10)
	must(err)
	expect("written", written, b.written)
	still, err := c.Still(t.Context(), conn, slices.Concat(scanned, written))
	must(err)
	expect("before it is mended", still, cmp.Or(b.scanned, b.written))
	exec(b.mend)
	still, err = c.Still(t.Context(), conn, still)
	must(err)
	expect("when it is mended", still, "")
}

// parsedKeys takes a semicolon for a comma within a value.
func (b breaking) parsedKeys() (out []keyset.Key) {
	for _, text := range b.keys {
		key := strings.Split(text, ",")
		for i := range key {
			key[i] = strings.ReplaceAll(key[i], ";", ",")
		}
		out = append(out, key)
	}
	return out
}
