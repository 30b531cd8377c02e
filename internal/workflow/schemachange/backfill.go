package schemachange

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/postgres"
)

// A migration may add a column and fill it with an UPDATE. That reaches a follower only after the column, and a client that updates
// a row there in between would send the column's first value to all nodes, as the later write. So such values are staged too.

// samplePages is how much of a table is searched for them: the links wait meanwhile, and a backfill writes many pages.
const samplePages = 8192

// partsSQL selects table $1 and its partitions.
const partsSQL = `(SELECT relid FROM pg_partition_tree($1::regclass) UNION SELECT $1::regclass)`

// shareSQL selects the percentage of table $1 that has $2 pages.
const shareSQL = `SELECT least(100, 100.0 * $2::int * current_setting('block_size')::int / greatest(sum(pg_relation_size(relid)), 1)) FROM ` + partsSQL + ` p`

// publishedSQL selects whether column $2 of table $1 is replicated in all rows.
const publishedSQL = `SELECT EXISTS (SELECT FROM pg_publication_tables WHERE $2::name = ANY (attnames) AND rowfilter IS NULL
	AND to_regclass(format('%I.%I', schemaname, tablename)) IN ` + partsSQL + `)`

// backfills reports, for each change, whether it is backfilled. The author is asked once for all followers.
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
			if from, err = r.reader(ctx, r.Work.Author); err != nil {
				return nil, err
			}
			defer postgres.Hangup(from)
		}
		if !known {
			if found, err = r.backfilled(ctx, from, c); err != nil {
				return nil, err
			}
		}
		r.sampled[c.To.ID], out = found, append(out, found)
	}
	return out, nil
}

// backfilled reports whether a new column is replicated, and rows have got other values in it on the author since.
func (r *Run) backfilled(ctx context.Context, from *pgconn.PgConn, c ddl.Change) (bool, error) {
	tab, err := schema.ReadTable(ctx, from, c.To.Table())
	if err != nil || tab == nil || len(tab.Keys) == 0 {
		return false, postgres.Wrap(r.Work.Author, err)
	}
	got, err := db.Query(ctx, from, shareSQL, []byte(tab.SQL()), strconv.AppendInt(nil, samplePages, 10))
	if err == nil {
		got, err = db.Query(ctx, from, fmt.Sprintf("SELECT EXISTS (SELECT FROM %s t TABLESAMPLE SYSTEM ($1) WHERE %s)", tab.Only(), writtenSince(c)), got[0][0])
	}
	if err == nil && db.IsTrue(got[0][0]) {
		got, err = db.Query(ctx, from, publishedSQL, []byte(tab.SQL()), []byte(c.To.Name))
	}
	if err = postgres.Wrap(r.Work.Author, err); postgres.Is(err, "42501") { // the column itself needs no right to read the rows
		return false, nil
	}
	return err == nil && db.IsTrue(got[0][0]), err
}

// writtenSince is the condition that the row t has another value in a new column than it got with it. A cast to text might
// be a function of the type's owner.
func writtenSince(c ddl.Change) string {
	column := "t." + schema.QuoteIdent(c.To.Name)
	if c.Fill == "" {
		return "num_nonnulls(" + column + ") > 0"
	}
	return fmt.Sprintf("(num_nulls(%s) > 0 OR format('%%s', %[1]s) <> %s)", column, c.Fill)
}

// firstValue is what a new column has in the rows that are there, as SQL.
func firstValue(c ddl.Change) string { return cmp.Or(c.Fill, "NULL") }
