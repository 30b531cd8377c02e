package integrity

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// Some decisions affect several nodes or cannot be rolled back, so they must know in advance whether a row can be deleted. The
// functions in this file tell them. They do not replace the Checks that follow the write.

// Children returns a violation for each planned write that would leave committed rows without their parent.
func (g *Guard) Children(ctx context.Context, conn *pgconn.PgConn, writes []Write) (Violations, error) {
	found := Violations{}
	return found, run(ctx, conn, g.childChecks(writes), func(at int, v *Violation) { found[at] = v })
}

// AwaitChildren is like Children, but first waits for transactions that are adding a child. It does not wait for a row that
// already has one. If the session has an open transaction, the locks last until that ends.
func (g *Guard) AwaitChildren(ctx context.Context, conn *pgconn.PgConn, writes []Write) (Violations, error) {
	found, open := Violations{}, make([]int, 0, len(writes))
	for i, w := range writes {
		if slices.ContainsFunc(g.Incoming, func(f schema.ForeignKey) bool { return g.takesParent(f, w) }) {
			open = append(open, i)
		}
	}
	for _, lock := range []string{" FOR UPDATE OF t SKIP LOCKED", " FOR UPDATE OF t"} {
		if len(open) == 0 || g.keyless {
			break
		}
		some := make([]Write, len(open))
		for i, at := range open {
			some[i] = writes[at]
		}
		done := map[int]bool{}
		err := g.lockAndLook(ctx, conn, some, lock, func(i int, v *Violation) {
			done[open[i]] = true
			if v != nil {
				found[open[i]] = v
			}
		})
		if err != nil {
			return nil, fmt.Errorf("cannot look for rows that reference %s: %w", g.table.Name, err)
		}
		open = slices.DeleteFunc(open, func(at int) bool { return done[at] })
	}
	return found, nil
}

// lockAndLook locks the rows and looks for their children. It calls found with nil for each row that it has locked, and with a
// violation for each that has a child. If no transaction is open, it uses its own and rolls it back: a commit would look like
// a transaction from the session's replication origin.
func (g *Guard) lockAndLook(ctx context.Context, conn *pgconn.PgConn, writes []Write, lock string, found func(int, *Violation)) error {
	checks, locking := g.childChecks(writes), g.byKey(writes)
	locking.SQL = "SELECT k.i FROM " + schema.JoinKeys(g.table, g.key) + lock
	statements, first := append([]db.Statement{locking}, queries(checks)...), 0
	if conn.TxStatus() == 'I' {
		statements, first = slices.Concat([]db.Statement{{SQL: "BEGIN ISOLATION LEVEL READ COMMITTED"}}, statements, []db.Statement{{SQL: "ROLLBACK"}}), 1
	}
	got, err := db.AskAll(ctx, conn, statements...)
	if err != nil {
		return err
	}
	for _, row := range got[first] {
		n, err := strconv.Atoi(string(row[0]))
		if err != nil {
			return err
		}
		found(n-1, nil)
	}
	return report(checks, got[first+1:], found)
}

// childChecks look for other rows that reference the rows of the writes.
func (g *Guard) childChecks(writes []Write) (out []Check) {
	for _, f := range g.Incoming {
		c := g.check(f, true, writes, func(w Write) bool { return g.takesParent(f, w) })
		if len(c.at) == 0 || g.keyless {
			continue
		}
		match := f.Match("t", "c")
		if slices.ContainsFunc(g.Outgoing, func(o schema.ForeignKey) bool { return o.OID == f.OID }) {
			match += " AND (c.tableoid, c.ctid) <> (t.tableoid, t.ctid)"
		}
		c.query = g.byKey(c.writes)
		c.query.SQL += " WHERE EXISTS (SELECT FROM " + f.Child.Only() + " AS c WHERE " + match + ")"
		out = append(out, c)
	}
	return out
}
