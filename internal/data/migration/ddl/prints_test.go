package ddl_test

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/lab/localpg/pgtest"
)

func TestSamePrint(t *testing.T) {
	t.Parallel()
	const (
		first  = `(ARRAY['a'::character varying, 'it''s, (b]'::character varying])::text[]`
		second = `ARRAY[('a'::character varying)::text, ('it''s, (b]'::character varying)::text]`
	)
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"CHECK (((s)::text = ANY (" + first + ")))", "CHECK (((s)::text = ANY (" + second + ")))", true},
		{"(ARRAY[1, id])::double precision[]", "ARRAY[(1)::double precision, (id)::double precision]", true},
		{"(ARRAY[ARRAY[1], ARRAY[2]])::bigint[]", "ARRAY[ARRAY[(1)::bigint], ARRAY[(2)::bigint]]", true},
		{"ARRAY['a'::character varying]::text[]", "ARRAY['a'::character varying::text]", true},
		{"(((a AND b) AND c) AND d)", "(a AND b AND c AND d)", true},
		{"((a OR b) OR c)", "(a OR b OR c)", true},
		{"( SELECT NULL::integer)", "( SELECT NULL::integer AS int4)", true},

		{first, strings.Replace(second, "'a'", "'A'", 1), false},
		{first, strings.Replace(second, ", (b", ",  (b", 1), false},
		{first, strings.ReplaceAll(second, "::text", "::bpchar"), false},
		{"(ARRAY[tags])::text[]", "ARRAY[(tags)::text]", false},
		{"(ARRAY['{a}'::name[]])::text[]", "ARRAY[('{a}'::name[])::text]", false},
		{"(ARRAY[1])::text", "ARRAY[(1)::text]", false},
		{"((a OR b) AND c)", "(a OR b AND c)", false},
		{"((a OR b) AND c)", "(a OR (b AND c))", false},
		{"((a AND b OR c) AND d)", "(a AND b OR c AND d)", false},
		{"((NOT (a AND b)) AND c)", "(NOT (a AND b) AND c AND d)", false},
		{"'((a AND b) AND c)'::text", "'(a AND b AND c)'::text", false},
		{`"((a AND b) AND c)"`, `"(a AND b AND c)"`, false},
		{"AS $function$ ((a AND b) AND c) $function$", "AS $function$ (a AND b AND c) $function$", false},
		{"SELECT 'a'::text AS text", "SELECT 'a'::text AS name", false},
		{"(a", "(b", false},
		{"a)", "a]", false},
	} {
		if ddl.SamePrint(c.a, c.b) != c.same || ddl.SamePrint(c.b, c.a) != c.same {
			t.Errorf("%s and %s: want %t", c.a, c.b, c.same)
		}
	}
}

// everywhere has the condition %[1]s in each kind of definition, and %[2]s, the same without columns, where there are none.
const everywhere = `ALTER TABLE t ADD CONSTRAINT k CHECK (%[1]s), ADD g bool GENERATED ALWAYS AS (%[1]s) STORED, ALTER flag SET DEFAULT (%[2]s),
	ADD CONSTRAINT x EXCLUDE (id WITH =) WHERE (%[1]s);
CREATE INDEX i ON t ((%[1]s)) WHERE %[1]s; CREATE POLICY p ON t USING (%[1]s) WITH CHECK (%[1]s); CREATE STATISTICS st ON (%[1]s), id FROM t;
CREATE VIEW v AS SELECT %[1]s AS a FROM t WHERE EXISTS (SELECT 'x', -1, NULL) AND s IN (SELECT 'a'::varchar UNION SELECT 'b');
CREATE MATERIALIZED VIEW m AS SELECT id FROM t WHERE %[1]s; CREATE RULE r AS ON DELETE TO t WHERE %[2]s DO INSTEAD NOTHING;
CREATE TRIGGER tr BEFORE UPDATE ON t FOR EACH ROW WHEN (%[2]s) EXECUTE FUNCTION suppress_redundant_updates_trigger();
CREATE DOMAIN d AS bool DEFAULT (%[2]s) CHECK (%[2]s); CREATE FUNCTION f(s varchar, id int, b bool DEFAULT (%[2]s)) RETURNS bool RETURN %[1]s;
CREATE TABLE parts (s varchar, id int) PARTITION BY LIST ((%[1]s)); CREATE TABLE part PARTITION OF parts FOR VALUES IN (%[2]s)`

// A follower parses the author's print of a definition, and prints it otherwise.
func TestPrintsOfOneDefinition(t *testing.T) {
	server := start(t, 0)
	for i, condition := range []string{
		"s IN ('new', 'paid') AND s NOT IN ('x', NULL) AND id::numeric = ANY (ARRAY[1, -2, id])",
		"id BETWEEN 1 AND 5 AND s <> '' OR id = 7",
		"id NOT BETWEEN SYMMETRIC 1 AND 5 AND id > 0 OR (id, s) IN ((1, 'a'), (2, 'b'))",
		"id NOT BETWEEN 1 AND 5 OR CASE WHEN (id, s) = (1, 'a') AND s IN ('a', 'b') THEN true END",
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			if i > 0 {
				pgtest.Exhaustive(t)
			}
			p := newPair(t, server, server, "CREATE TABLE t (id int, s varchar(20), flag bool)")
			constant := strings.NewReplacer("id", "3", "s ", "'a'::varchar ", "s)", "'a'::varchar)").Replace(condition)
			p.a.run(fmt.Sprintf(everywhere, condition, constant))
			p.carry(func() bool { return false })
			for _, d := range ddl.Differences(map[string]*catalog.Snapshot{"a": p.a.was, "b": p.b.was}) {
				t.Errorf("%s differs:\n%+v\n%+v", d.Object, d.On["a"], d.On["b"])
			}
			p.a.run("ALTER TABLE t DROP CONSTRAINT k, ADD CONSTRAINT k CHECK (s IN ('new', 'paid', 'sent')); ALTER DOMAIN d SET DEFAULT true")
			if plan := script(p.carry(always)); !strings.Contains(plan, "'sent'") || !strings.Contains(plan, "SET DEFAULT true") {
				t.Errorf("the next change is not carried:\n%s", plan)
			}
		})
	}
}
