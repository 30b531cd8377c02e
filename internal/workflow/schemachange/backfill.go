package schemachange

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
)

// A migration may add a column and then fill it with an UPDATE (a backfill). The UPDATE reaches a target only after the column
// exists there. A client that updates a row on the target in between would replicate the column's initial value to all nodes, and
// win as the later write. So backfilled values are staged in advance too; see fill.go.

// samplePages is how many pages of a table are sampled to detect a backfill. The links wait meanwhile, and a sample is enough
// because a backfill writes many pages.
const samplePages = 8192

// shareSQL selects what percentage of table $1 is $2 pages.
const shareSQL = `SELECT least(100, 100.0 * $2::int * current_setting('block_size')::int / greatest(sum(pg_relation_size(relid)), 1)) FROM ` + partsSQL + ` p`

// publishedSQL selects whether column $2 of table $1 is in one of the publications $3 without a row filter.
const publishedSQL = `SELECT EXISTS (SELECT FROM pg_publication_tables WHERE pubname = ANY ($3::text[]) AND $2::name = ANY (attnames) AND rowfilter IS NULL
	AND to_regclass(format('%I.%I', schemaname, tablename)) IN ` + partsSQL + `)`

// backfills reports, for each change, whether it adds a column that the origin has backfilled. The answers are cached, so the
// origin is queried once for all targets.
func (r *Run) backfills(ctx context.Context, changes []ddl.Change) (out []bool, err error) {
	r.sampling.Lock()
	defer r.sampling.Unlock()
	var from *pgconn.PgConn
	for _, c := range changes {
		if c.Op != ddl.Create || c.To.Kind != catalog.Column || c.To.Has(catalog.Variety) {
			out = append(out, false)
			continue
		}
		found, known := r.sampled[c.To.ID]
		if !known && from == nil {
			from, err = r.reader(ctx, r.Work.Origin)
			if err != nil {
				return nil, err
			}
			defer postgres.Hangup(from)
		}
		if !known {
			found, err = r.backfilled(ctx, from, c)
			if err != nil {
				return nil, err
			}
		}
		r.sampled[c.To.ID], out = found, append(out, found)
	}
	return out, nil
}

// backfilled reports whether a new column is published, and has been updated in some rows on the origin since it was added.
func (r *Run) backfilled(ctx context.Context, from *pgconn.PgConn, c ddl.Change) (bool, error) {
	tab, err := schema.ReadTable(ctx, from, c.To.Table())
	if err != nil || tab == nil || len(tab.Keys) == 0 {
		return false, postgres.Wrap(r.Work.Origin, err)
	}
	got, err := db.Query(ctx, from, shareSQL, []byte(tab.SQL()), strconv.AppendInt(nil, samplePages, 10))
	if err == nil {
		got, err = db.Query(ctx, from, fmt.Sprintf("SELECT EXISTS (SELECT FROM %s t TABLESAMPLE SYSTEM ($1) WHERE %s)", tab.Only(), writtenSince(c)), got[0][0])
	}
	if err == nil && db.IsTrue(got[0][0]) {
		got, err = db.Query(ctx, from, publishedSQL, []byte(tab.SQL()), []byte(c.To.Name), db.TextArray(r.publicationsOfOrigin()))
	}
	err = postgres.Wrap(r.Work.Origin, err)
	if postgres.Is(err, "42501") { // adding the column does not require SELECT on the table
		return false, nil
	}
	return err == nil && db.IsTrue(got[0][0]), err
}

// writtenSince is the SQL condition that row t has a value in a new column other than the initial one. It avoids a cast to text,
// which could call a function of the type's owner.
func writtenSince(c ddl.Change) string {
	column := "t." + schema.QuoteIdent(c.To.Name)
	if c.Fill == "" {
		return "num_nonnulls(" + column + ") > 0"
	}
	return fmt.Sprintf("(num_nulls(%s) > 0 OR format('%%s', %[1]s) <> %s)", column, c.Fill)
}

// firstValue returns the initial value of a new column in existing rows, as SQL.
func firstValue(c ddl.Change) string { return cmp.Or(c.Fill, "NULL") }

// publicationsOfOrigin returns the publications that the other nodes' subscriptions to the origin name.
func (r *Run) publicationsOfOrigin() (all []string) {
	for _, n := range r.nodes.Observation().Nodes {
		sub, _ := n.From(r.Work.Origin)
		all = append(all, sub.Publications...)
	}
	return all
}
