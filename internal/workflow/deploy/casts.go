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

// saveUncast saves the columns whose new type does not keep their values, as if they were dropped. The author's values take their
// place only later, and it may be lost by then.
func (r *Run) saveUncast(ctx context.Context, l agreed.Lane) (*dropped.Saving, error) {
	var lost []ddl.Change
	for _, c := range at(l.Changes, ddl.Shape) {
		if !c.FromAuthor || c.Op != ddl.Alter || keepsValues(c, l.Author.Now) {
			continue
		}
		loses, err := r.losesValues(ctx, l.Node, c)
		if err != nil {
			return nil, err
		}
		if table := c.From.Table(); loses {
			lost = append(lost, ddl.Change{
				Stage: ddl.Drop, Op: ddl.Remove, From: c.From, Destructive: true, Dropped: ddl.Dropped{Schema: table.Schema, Table: table.Name, Column: c.From.Name},
			})
		}
	}
	return r.save(ctx, l.Node, l.Follower, lost)
}

// keepsValues reports whether a column gets a type that takes each value for what it is, or else refuses it.
func keepsValues(c ddl.Change, author *catalog.Snapshot) bool {
	from, to := c.From.Facts[catalog.BareType], c.To.Facts[catalog.BareType]
	integers := []string{"smallint", "integer", "bigint"}
	return slices.Contains([]string{"text", "character varying", "jsonb", "uuid"}, to) || slices.Contains(integers, from) && slices.Contains(integers, to) ||
		slices.ContainsFunc(author.Objects, func(o *catalog.Object) bool { return o.Kind == catalog.Enum && slices.Contains(c.To.Needs, o.ID) })
}

// losesValues reports whether a value does not come back from its new type, or whether that cannot be tried.
func (r *Run) losesValues(ctx context.Context, node string, c ddl.Change) (bool, error) {
	to, _, _ := strings.Cut(c.To.Facts[catalog.Type], " COLLATE ")
	if strings.Contains(to, ".") { // the node may not have it yet, and a cast to it may run its owner's code
		return true, nil
	}
	conn, err := r.reader(ctx, node)
	if err != nil {
		return false, err
	}
	defer postgres.Hangup(conn)
	got, err := db.Query(ctx, conn, fmt.Sprintf(`SELECT EXISTS (SELECT FROM %s WHERE %s::text COLLATE "C" <> %[2]s::%s::%s::text)`,
		schema.QuoteTable(c.From.Table()), schema.QuoteIdent(c.From.Name), to, c.From.Facts[catalog.BareType]))
	if _, refused := errors.AsType[*pgconn.PgError](err); refused && topology.ClassOf(postgres.Wrap(node, err)) == topology.Permanent {
		return true, nil
	}
	return err == nil && db.IsTrue(got[0][0]), postgres.Wrap(node, err)
}
