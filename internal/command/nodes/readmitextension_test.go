package nodes_test

import (
	"path/filepath"
	"testing"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// A promoted standby of a mesh of pglogical is taken back too: both histories are everywhere in the end.
func TestReadmitPglogical(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	readmitOf(t, localpg.Pglogical)
}

// TestReadmitOfSpock runs where HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestReadmitOfSpock(t *testing.T) {
	t.Parallel()
	readmitOf(t, localpg.Spock)
}

func readmitOf(t *testing.T, extension string) {
	t.Helper()
	l := newLabOf(t, localpg.Options{Engine: extension, Schema: []string{schema}})
	ctx, n1, late := t.Context(), l.Mesh.Node("n1"), filepath.Join(t.TempDir(), "late")
	l.fill()
	l.keepHistory("n2", "n3")
	// The rows of the others are older than what n1 and they have shared last.
	l.Exec("n1", `INSERT INTO account VALUES (70001, 'n1', 1)`)
	l.Must(l.Mesh.WaitCaughtUp(ctx), n1.Stop(ctx, localpg.Fast), n1.SaveData(late), n1.Start(ctx))
	l.reconnect()
	l.Exec("n1", `INSERT INTO account VALUES (80001, 'tail', 1), (80002, 'tail', 1)`)
	l.Exec("n1", `DELETE FROM account WHERE id = 2`)
	l.Exec("n2", `INSERT INTO account VALUES (80010, 'hole', 1)`)
	l.Exec("n2", `DELETE FROM account WHERE id = 1001`)
	l.Must(l.Mesh.WaitCaughtUp(ctx))
	l.lose()
	l.Exec("n3", `UPDATE account SET owner = 'later' WHERE id = 80001`)
	l.promote(late)
	l.Exec("n1", `INSERT INTO account VALUES (80002, 'fork', 2), (80020, 'fork', 1)`)
	l.Exec("n1", `DELETE FROM account WHERE id = 1002`)

	var d reunitedDoc
	l.ok(&d, "readmit", "n1", "--yes")
	if !d.Reunited.Verified || d.Reunited.Replaced.Rows != 1 {
		t.Errorf("%+v", d)
	}
	l.has("1 n1, 3 n1, 1003 n2, 2001 n3, 2002 n3, 80001 later, 80002 fork, 80010 hole, 80020 fork")
	l.equal()
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `INSERT INTO account VALUES (90000 + right($1, 1)::int, $1, 1)`, n)
	}
	l.equal()
}
