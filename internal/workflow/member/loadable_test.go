package member

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// Each case stores the number 13, which becomes invalid afterwards.
func TestRowsThatNoLongerPassTheirConstraints(t *testing.T) {
	t.Parallel()
	pg := pgtest.Server(t, localpg.ServerOptions{Name: "n1"})
	server, err := postgres.Open("n1", pg.DSN())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(server.Close)
	const fits = "CREATE OR REPLACE FUNCTION public.fits(int) RETURNS boolean IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN %s; END';"
	const types = `CREATE DOMAIN "a b" AS int CHECK (fits(VALUE) AND VALUE IS NOT NULL); CREATE DOMAIN outer_one AS "a b"; CREATE DOMAIN list AS "a b"[];
		CREATE TYPE pair AS (gone int, "Value" "a b"); ALTER TYPE pair DROP ATTRIBUTE gone; CREATE DOMAIN paired AS pair;
		CREATE TYPE span AS RANGE (subtype = "a b", multirange_type_name = spans); CREATE DOMAIN spanned AS span; CREATE DOMAIN loose AS int; CREATE SEQUENCE s;`
	for name, c := range map[string]struct{ columns, row, then, want string }{
		"table":         {columns: "n int CHECK (fits(n))", row: "13", want: `"T t_n_check"`},
		"domain":        {columns: `value "a b"`, row: "13", want: `"a b_check"`},
		"nested domain": {columns: "n outer_one", row: "13", want: `"a b_check"`},
		"array":         {columns: "n list", row: "'{{1},{13}}'", want: `"a b_check"`},
		"composites":    {columns: "n paired[]", row: "'{(1),(13)}'", want: `"a b_check"`},
		"range":         {columns: "n spanned", row: "'[1,13)'", want: `"a b_check"`},
		"multirange":    {columns: "n spans", row: "'{[13,)}'", want: `"a b_check"`},
		"generated":     {columns: "n int, g int GENERATED ALWAYS AS (1 / fits(n)::int) STORED", row: "13", want: "division by zero"},
		"other values":  {columns: `n int CHECK (fits(n)), d "a b", l list, p pair, r span, e span, m spans`, row: "NULL, 1, NULL, NULL, '[1,)', 'empty', '{}'"},
		"not valid":     {columns: "n loose", row: "13", then: `ALTER TABLE "T t" ADD CHECK (n <> 13) NOT VALID; ALTER DOMAIN loose ADD CHECK (VALUE <> 13) NOT VALID;`},
		"writing check": {columns: "n int CHECK (nextval('s') > 0)", row: "13"},
		"beside it":     {columns: "n int CONSTRAINT a CHECK (nextval('s') > 0) CONSTRAINT b CHECK (fits(n))", row: "13", want: `"b"`},
		"is not copied": {columns: "n int CHECK (fits(n))", row: "13", then: `ALTER TABLE "T t" RENAME TO other;`},
		"partition": {columns: "n int CHECK (fits(n))", row: "13", want: `"T t_n_check"`, then: `ALTER TABLE "T t" RENAME TO "T t1";
			CREATE TABLE "T t" (n int) PARTITION BY LIST (n); ALTER TABLE "T t" ATTACH PARTITION "T t1" DEFAULT;`},
	} {
		_, err := pg.Exec(t.Context(), "DROP SCHEMA public CASCADE; CREATE SCHEMA public;"+fmt.Sprintf(fits, "true")+types+
			fmt.Sprintf(`CREATE TABLE "T t" (%s); INSERT INTO "T t" VALUES (%s);`, c.columns, c.row)+c.then+fmt.Sprintf(fits, "$1 <> 13"))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		err = loadable(t.Context(), server, []string{"public"}, []string{"T t"})
		if (err != nil) != (c.want != "") || err != nil && (!strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), `public."T t`)) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}
