package integrity

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Check tests a set of writes for violations of one foreign key.
type Check struct {
	// query selects the ordinal of each write that violates the key.
	query db.Statement
	guard *Guard
	key   schema.ForeignKey
	// parent is set if the writes are to the key's parent.
	parent bool
	writes []Write
	// at holds the position of each of these writes in the caller's list.
	at []int
}

// Checks returns the checks that must run after the writes, in the same transaction. Writes that change no foreign key column
// need none.
func (g *Guard) Checks(writes []Write) (out []Check) {
	for _, f := range g.Incoming {
		if c := g.check(f, true, writes, func(w Write) bool { return w.Old != nil && g.takesParent(f, w) }); len(c.at) > 0 {
			c.query = g.byValue(f.ParentColumns, c.writes, func(w Write) Row { return w.Old })
			c.query.SQL += " WHERE EXISTS (SELECT FROM " + f.Child.Only() + " AS c WHERE " + f.Match("t", "c") + " AND " + orphaned(f, "c", "") + ")"
			out = append(out, c)
		}
	}
	return append(out, g.parentChecks(writes, " FOR KEY SHARE")...)
}

// parentChecks look for the parents of written rows.
func (g *Guard) parentChecks(writes []Write, lock string) (out []Check) {
	for _, f := range g.Outgoing {
		c := g.check(f, false, writes, func(w Write) bool { return g.needsParent(f, w) })
		if len(c.at) == 0 {
			continue
		}
		stored := schema.KeyNames(g.key)
		switch {
		case !g.keyless:
			c.query = g.byKey(c.writes)
		case slices.ContainsFunc(f.ChildColumns, func(name string) bool { return !slices.Contains(stored, name) }):
			continue // without a key, a generated value cannot be looked up
		default:
			c.query = g.byValue(stored, c.writes, func(w Write) Row { return w.New })
		}
		c.query.SQL += " WHERE " + orphaned(f, "t", lock)
		if f.Partition != "" {
			c.query.SQL += " AND " + f.Partition
		}
		out = append(out, c)
	}
	return out
}

func (g *Guard) check(f schema.ForeignKey, parent bool, writes []Write, concerns func(Write) bool) Check {
	c := Check{guard: g, key: f, parent: parent}
	for i, w := range writes {
		if concerns(w) {
			c.writes, c.at = append(c.writes, w), append(c.at, i)
		}
	}
	return c
}

// orphaned returns the SQL condition that the row with the alias child violates the foreign key. Under MATCH FULL that
// includes a row in which only some of the columns are NULL, because it matches no parent.
func orphaned(f schema.ForeignKey, child, lock string) string {
	columns := make([]string, len(f.ChildColumns))
	for i, name := range f.ChildColumns {
		columns[i] = child + "." + schema.QuoteIdent(name)
	}
	references := "num_nulls(" + strings.Join(columns, ", ") + ") = 0"
	if f.MatchFull {
		references = "num_nonnulls(" + strings.Join(columns, ", ") + ") > 0"
	}
	parents := " FROM " + f.Parent.Only() + " AS p WHERE " + f.Match("p", child) + lock
	if !f.Period {
		return references + " AND NOT EXISTS (SELECT" + parents + ")"
	}
	last := len(columns) - 1
	return references + " AND (SELECT " + columns[last] + " <@ range_agg(p.period) FROM (SELECT p." +
		schema.QuoteIdent(f.ParentColumns[last]) + " AS period" + parents + ") AS p) IS NOT TRUE"
}

// ordinal is the alias of the column that numbers the writes of a check from 1. It must differ from every column name, because
// a partition constraint refers to columns without qualifying them.
const ordinal = `"healer row"`

// byKey returns a query over the current rows, with the alias t, that have the keys of the writes.
func (g *Guard) byKey(writes []Write) db.Statement {
	keys := make([]keyset.Key, len(writes))
	for i, w := range writes {
		keys[i] = w.Key
	}
	return db.Statement{
		SQL:    "SELECT " + ordinal + " FROM (SELECT k.i AS " + ordinal + ", t.tableoid, t.ctid, t.* FROM " + schema.JoinKeys(g.table, g.key) + ") AS t",
		Params: schema.KeyArrays(keys),
	}
}

// byValue returns a query over rows, with the alias t, that are built from some column values of the writes.
func (g *Guard) byValue(columns []string, writes []Write, row func(Write) Row) db.Statement {
	rows := make([][][]byte, len(writes))
	for i, w := range writes {
		for _, name := range columns {
			rows[i] = append(rows[i], row(w)[name])
		}
	}
	var arrays, names, casts []string
	for i, name := range columns {
		c, _ := g.table.Column(name)
		n := strconv.Itoa(i + 1)
		arrays, names = append(arrays, "$"+n+"::text[]"), append(names, "k"+n)
		casts = append(casts, "k.k"+n+"::"+c.Type+" AS "+schema.QuoteIdent(name))
	}
	return db.Statement{
		SQL: "SELECT " + ordinal + " FROM (SELECT k.i AS " + ordinal + ", " + strings.Join(casts, ", ") + " FROM unnest(" + strings.Join(arrays, ", ") +
			") WITH ORDINALITY AS k(" + strings.Join(names, ", ") + ", i)) AS t",
		Params: db.ColumnArrays(rows),
	}
}

// failureMark is part of the error message of a failed assertion, and so appears in the server's log.
const failureMark = "healer: this write would violate a foreign key, row "

// Assertion returns the check as a statement that fails, through an invalid cast, if the key is violated, and so aborts the
// transaction. It can be sent in one pipeline with the writes and their COMMIT.
func (c Check) Assertion() db.Statement {
	return db.Statement{SQL: "SELECT ('" + failureMark + "' || " + ordinal + ")::boolean FROM (" + c.query.SQL + " OFFSET 0) AS q", Params: c.query.Params}
}

// Explain converts the error of a failed assertion into a Violation. It returns other errors unchanged.
func (c Check) Explain(err error) error {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err
	}
	_, rest, failed := strings.Cut(pg.Message, failureMark)
	var n int
	if _, scanned := fmt.Sscanf(rest, "%d", &n); !failed || scanned != nil || n < 1 || n > len(c.writes) {
		return err
	}
	return c.violation(n - 1)
}

// Violations maps the position of a write to its violation.
type Violations map[int]*Violation

// Verify runs the Checks for writes that the session's open transaction has made.
func (g *Guard) Verify(ctx context.Context, conn *pgconn.PgConn, writes []Write) (Violations, error) {
	found := Violations{}
	return found, run(ctx, conn, g.Checks(writes), func(at int, v *Violation) { found[at] = v })
}

// Orphans returns, for each key, the names of the foreign keys that its row currently violates.
func (g *Guard) Orphans(ctx context.Context, conn *pgconn.PgConn, keys []keyset.Key) ([][]string, error) {
	rows := make([]Write, len(keys))
	for i, key := range keys {
		rows[i] = (Write{Key: key, New: Row{}})
		if g.keyless {
			rows[i].New = RowOf(schema.KeyNames(g.key), key.Values())
		}
	}
	out := make([][]string, len(keys))
	return out, run(ctx, conn, g.parentChecks(rows, ""), func(at int, v *Violation) { out[at] = append(out[at], v.Key.Name) })
}

// run runs checks in one round trip.
func run(ctx context.Context, conn *pgconn.PgConn, checks []Check, found func(at int, v *Violation)) error {
	got, err := db.AskAll(ctx, conn, queries(checks)...)
	if err != nil {
		return fmt.Errorf("cannot check the foreign keys of %s: %w", checks[0].guard.table.Name, err)
	}
	return report(checks, got, found)
}

func queries(checks []Check) []db.Statement {
	out := make([]db.Statement, len(checks))
	for i, c := range checks {
		out[i] = c.query
	}
	return out
}

// report passes on what the queries of the checks have found.
func report(checks []Check, answers []db.Rows, found func(at int, v *Violation)) error {
	for i, c := range checks {
		for _, row := range answers[i] {
			n, err := strconv.Atoi(string(row[0]))
			if err != nil {
				return err
			}
			found(c.at[n-1], c.violation(n-1))
		}
	}
	return nil
}
