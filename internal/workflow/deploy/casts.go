package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/agreed"
	"healer/internal/data/catalog"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
	"healer/internal/data/dropped"
	"healer/internal/data/schema"
	"healer/postgres"
	"healer/topology"
)

// saveUncast saves the converted columns whose old values cannot be told from the new ones, as if they were dropped.
func (r *Run) saveUncast(ctx context.Context, l agreed.Lane, columns []*computedColumn) (*dropped.Saving, error) {
	var lost []ddl.Change
	for _, c := range columns {
		if !c.FromAuthor || c.Op != ddl.Alter {
			continue
		}
		loses := c.meaning != nil && !c.meaning.reversible()
		if !loses && !keepsValues(c.Change, l.Author.Now) {
			var err error
			if loses, err = r.losesValues(ctx, l.Node, c.Change); err != nil {
				return nil, err
			}
		}
		if table := c.From.Table(); loses {
			lost = append(lost, ddl.Change{
				Stage: ddl.Drop, Op: ddl.Remove, From: c.From, Destructive: true, Dropped: ddl.Dropped{Schema: table.Schema, Table: table.Name, Column: c.From.Name},
			})
		}
		if c.meaning != nil {
			c.meaning.saved = loses
		}
	}
	return r.save(ctx, l.Node, l.Follower, lost)
}

// keepsValues reports whether a cast needs no trial: that between integers keeps a value or refuses it, and so does one through
// the text that a user's type is read from.
func keepsValues(c ddl.Change, author *catalog.Snapshot) bool {
	from, to := c.From.Facts[catalog.BareType], c.To.Facts[catalog.BareType]
	integers := []string{"smallint", "integer", "bigint"}
	return slices.Contains(integers, from) && slices.Contains(integers, to) || !builtIn(from) && to == "text" ||
		slices.ContainsFunc(author.Objects, func(o *catalog.Object) bool { return o.Kind == catalog.Enum && slices.Contains(c.To.Needs, o.ID) })
}

// builtIn reports whether a type is one of pg_catalog. A cast to or from another may run its owner's code.
func builtIn(name string) bool { return !strings.Contains(name, ".") }

// typeOf is that of a column with its modifier.
func typeOf(column *catalog.Object) string {
	name, _, _ := strings.Cut(column.Facts[catalog.Type], " COLLATE ")
	return name
}

// losesValues reports whether a value does not come back from its new type, or whether that cannot be tried.
func (r *Run) losesValues(ctx context.Context, node string, c ddl.Change) (bool, error) {
	to := typeOf(c.To)
	if !builtIn(to) || !builtIn(typeOf(c.From)) {
		return true, nil
	}
	conn, err := r.reader(ctx, node)
	if err != nil {
		return false, err
	}
	defer postgres.Hangup(conn)
	got, err := db.Query(ctx, conn, fmt.Sprintf(`SELECT EXISTS (SELECT FROM %s WHERE %s::text COLLATE "C" <> %[2]s::%s::%s::text)`,
		schema.QuoteTable(c.From.Table()), schema.QuoteIdent(c.From.Name), to, c.From.Facts[catalog.BareType]))
	if rejected(err) {
		return true, nil
	}
	return err == nil && db.IsTrue(got[0][0]), postgres.Wrap(node, err)
}

// rejected reports whether the server has refused a query for good, as for a value that a type does not take.
func rejected(err error) bool {
	_, answered := errors.AsType[*pgconn.PgError](err)
	return answered && topology.ClassOf(postgres.Wrap("", err)) == topology.Permanent
}
