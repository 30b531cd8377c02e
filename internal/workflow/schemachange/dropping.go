package schemachange

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/carry/replay"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// drops reports whether the work drops tables or columns on any target.
func (r *Run) drops() bool {
	return slices.ContainsFunc(r.Work.Targets, func(l agreed.TargetWork) bool {
		return slices.ContainsFunc(l.Changes, func(c ddl.Change) bool { return len(c.Gone()) > 0 })
	})
}

// dropping lists the tables and columns that the work drops.
func (r *Run) dropping(ctx context.Context) (out []replay.Dropping, _ error) {
	for _, l := range r.Work.Targets {
		for _, c := range l.Changes {
			for _, gone := range c.Gone() {
				d := replay.Dropping{Table: topology.TableName{Schema: gone.Schema, Name: gone.Table}, Column: gone.Column}
				var err error
				d.Heir, err = r.successorColumn(ctx, l, c.From, d)
				if err != nil {
					return nil, postgres.Wrap(l.Node, err)
				}
				out = append(out, d)
			}
		}
	}
	return out, nil
}

// successorColumn handles a dropped column that had to give up its name on the target. It returns that name if the column which
// now has it is a copy of the old one. This is checked on all rows from before the change; later rows get the old column's
// default.
func (r *Run) successorColumn(ctx context.Context, l agreed.TargetWork, old *catalog.Object, d replay.Dropping) (string, error) {
	at := slices.IndexFunc(l.Target.Was.Objects, func(o *catalog.Object) bool { return old != nil && o.ID == old.ID })
	if d.Column == "" || at < 0 || l.Target.Was.Objects[at].Name == d.Column {
		return "", nil
	}
	name := l.Target.Was.Objects[at].Name
	conn, err := r.reader(ctx, l.Node)
	if err != nil {
		return "", err
	}
	defer postgres.Hangup(conn)
	tab, err := schema.ReadTable(ctx, conn, d.Table)
	if err != nil || tab == nil || !slices.Contains(tab.Stored(), d.Column) || !slices.Contains(tab.Stored(), name) {
		return "", err
	}
	_, untouched, err := readChange(ctx, conn, tab, old.ID.Sub, false)
	if err != nil {
		return "", err
	}
	differ, err := db.Query(ctx, conn, fmt.Sprintf("SELECT FROM (SELECT %s AS old, %s AS heir FROM %s t WHERE %s) s WHERE old <> heir LIMIT 1",
		labelOf("t."+schema.QuoteIdent(d.Column)), labelOf("t."+schema.QuoteIdent(name)), tab.Only(), untouched))
	if err != nil || len(differ) > 0 {
		return "", err
	}
	return name, nil
}

// labelOf is the SQL equivalent of label. It calls no user-defined cast.
func labelOf(value string) string {
	return fmt.Sprintf("CASE WHEN num_nulls(%s) > 0 THEN 'n' ELSE format('v%%s', %[1]s) END", value)
}
