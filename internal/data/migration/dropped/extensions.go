package dropped

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// withTables returns the changes that drop an extension which owns tables.
func withTables(changes []ddl.Change) []ddl.Change {
	return slices.DeleteFunc(slices.Clone(changes), func(c ddl.Change) bool { return len(c.Along) == 0 || c.From.Kind != catalog.Extension })
}

// admitExtensions asks for approval if a table of a dropped extension has rows. Those rows could not be restored, because only
// the extension's script creates its tables, and the script may also fill them. If lock is set, the tables are locked against
// writes until the transaction ends.
func (s *Saving) admitExtensions(ctx context.Context, conn *pgconn.PgConn, lock bool) error {
	for _, c := range s.extensions {
		for _, t := range c.Along {
			name := topology.TableName{Schema: t.Schema, Name: t.Table}
			sql := "SET LOCAL row_security = off; SET LOCAL lock_timeout = '5s'"
			if lock {
				sql = "SET LOCAL row_security = off; LOCK ONLY " + schema.QuoteTable(name) + " IN EXCLUSIVE MODE"
			}
			got, err := conn.Exec(ctx, sql+"; SELECT EXISTS (SELECT FROM ONLY "+schema.QuoteTable(name)+")").ReadAll()
			if err != nil {
				return fmt.Errorf("cannot check whether table %s is empty before dropping %s: %w", name, c.From.String(), err)
			}
			if !db.IsTrue(got[2].Rows[0][0]) {
				continue
			}
			if err := s.keeper.AdmitUnsaved(c.From.String(), "its table "+name.String()+" has rows"); err != nil {
				return err
			}
		}
	}
	return nil
}
