package installed_test

import (
	"errors"
	"testing"

	"healer/internal/data/server/access"
	"healer/internal/lab/localpg/pgtest"
)

func TestSuperusersReaderIsEndedOnlyIfItBlocksReplication(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := plainRoles(t, "healer")
	backup, bystander, writer := l.session("n2", "postgres"), l.session("n2", "postgres"), l.session("n2", "postgres")
	l.Must(
		backup.PgConn().Exec(t.Context(), "BEGIN; TABLE first").Close(),
		bystander.PgConn().Exec(t.Context(), "BEGIN; TABLE pg_class").Close(),
		writer.PgConn().Exec(t.Context(), "BEGIN READ WRITE; INSERT INTO first VALUES (1)").Close())
	l.Exec("n1", "TRUNCATE first")

	l.Eventually("the backup is ended", func() error {
		_, err := access.EndBlockers(t.Context(), l.mesh.Servers["n2"])
		if err == nil && backup.Ping(t.Context()) == nil {
			return errors.New("it still runs")
		}
		return err
	})
	l.Must(bystander.Ping(t.Context()), writer.PgConn().Exec(t.Context(), "ROLLBACK").Close())
	l.delivered()
	l.refused("app", "SELECT healer_ddl.end_readers()", "permission denied")
}
