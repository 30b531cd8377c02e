package postgres

import "context"

// DDL runs statements that change users' objects, such as subscriptions, with the database's default search_path. That is needed
// because the statements fire event triggers, whose functions may use unqualified table names. Healer's own search_path is
// restored afterwards.
func DDL(ctx context.Context, tx Tx, sql string) error {
	_, err := tx.Exec(ctx, "SET LOCAL search_path TO DEFAULT; "+sql+"; SET LOCAL search_path = pg_catalog", Simple)
	return err
}
