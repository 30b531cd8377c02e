package dropped

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// parents are the partitioned tables being dropped. Dropping one drops all its partitions, including any that the plan does not
// know of because they are listed in schema.local or were created after the plan.
type parents struct {
	tables []topology.TableName
	// planned are the OIDs of all tables that the plan drops.
	planned []string
}

func parentsOf(changes []ddl.Change) (p parents) {
	for _, c := range changes {
		if c.Stage != ddl.Drop || c.From.Kind != catalog.Table {
			continue
		}
		p.planned = append(p.planned, strconv.FormatUint(uint64(c.From.ID.OID), 10))
		if c.From.Has(catalog.Partitioned) {
			p.tables = append(p.tables, c.From.Table())
		}
	}
	return p
}

// unplannedSQL selects a partition of table $1 that stores rows and is not among the tables $2.
const unplannedSQL = `SELECT t.relid::text FROM pg_partition_tree($1::regclass) t JOIN pg_class c ON c.oid = t.relid
WHERE c.relkind = 'r' AND c.oid <> ALL ($2::oid[]) LIMIT 1`

// check fails if a partition would be dropped without being saved. If lock is set, no partition can be added until the
// transaction ends.
func (p parents) check(ctx context.Context, conn *pgconn.PgConn, node string, lock bool) error {
	for _, table := range p.tables {
		name := schema.QuoteTable(table)
		if lock {
			if err := conn.Exec(ctx, "LOCK "+name+" IN EXCLUSIVE MODE").Close(); err != nil {
				return err
			}
		}
		got, err := db.Query(ctx, conn, unplannedSQL, []byte(name), db.TextArray(p.planned))
		if err != nil {
			return err
		}
		if len(got) > 0 {
			return codes.New("schema_refused").On(node).Remedyf("detach or drop that partition on %s", node).
				Errorf("table %s was not dropped: that would also drop its partition %s, whose rows would not be saved",
					table, got[0][0])
		}
	}
	return nil
}
