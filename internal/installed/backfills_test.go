package installed_test

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/lab/localpg/pgtest"
)

func TestBackfillsAreWatchedUnnoticed(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.role = "app"
	const watched = "SELECT count(*) FROM healer_ddl.watched()"
	l.migrate("ALTER TABLE first ADD a text, ADD b int, ADD c int; INSERT INTO first VALUES (1); GRANT ALL ON first TO reader")
	l.expect("n1", watched, "3")
	if dump := journaltest.Schema(l.Lab, "n1"); strings.Contains(dump, "healer_backfill") {
		t.Errorf("the dump has a trigger:\n%s", dump)
	}

	l.Log("only what the owner sends for any row is noted")
	l.migrate("UPDATE first SET a = 'secret' WHERE id = 1", "UPDATE first SET id = id", "UPDATE first SET a = 'by ' || current_user", "UPDATE first SET a = 'by ' || current_user")
	_, err := l.session("n1", "app").Exec(t.Context(), "UPDATE first SET a = $1", "bound")
	l.Must(err)
	_, err = l.session("n1", "reader").Exec(t.Context(), "SET healer_ddl.role = app; UPDATE first SET a = 'not the owner'")
	l.Must(err)
	l.expect("n1", "SELECT count(*) FROM healer_ddl.recent WHERE deed = 'updated'", "1")

	l.Log("it runs as its author for a late row")
	l.Must(l.Mesh.Follow(t.Context(), "n1", "n2", false))
	l.Eventually("the link is held", func() error {
		return l.Mesh.Exec(t.Context(), "n1", "DO $$ BEGIN ASSERT (SELECT pid FROM pg_stat_subscription) IS NULL; END $$")
	})
	l.Exec("n2", "INSERT INTO first VALUES (2)")
	l.Exec("n1", "ALTER TABLE first ALTER a SET NOT NULL")
	l.Eventually("n2 has filled its row", func() error {
		return l.Mesh.Exec(t.Context(), "n2", "DO $$ BEGIN ASSERT (SELECT array_agg(a ORDER BY id) FROM first) = ARRAY['not the owner', 'by app']; END $$")
	})
	l.expect("n1", watched, "2")

	l.Log("the triggers are in the way of no migration, and go after their time")
	_, err = l.session("n1", "app").Exec(t.Context(), `ALTER TABLE first ALTER b TYPE bigint, DROP c; ALTER TABLE first DISABLE TRIGGER ALL;
		ALTER TABLE first ENABLE TRIGGER ALL; ALTER TABLE first ADD d int`)
	l.Must(err)
	l.expect("n1", watched, "1")
	l.Exec("n1", "UPDATE healer_ddl.recent SET at = at - interval '2 hours'")
	_, err = l.mesh.Connect(t.Context())
	l.Must(err)
	l.expect("n1", "("+watched+") + (SELECT count(*) FROM healer_ddl.recent)", "0")
}

func TestCastsThatLeaveLateRowsRight(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	l.migrate(`CREATE TYPE "Mood" AS ENUM (); CREATE TYPE mood2 AS ENUM ()`)
	for _, c := range []struct{ was, now, clause, want string }{
		{"integer", "bigint", "x TYPE bigint", "true"},
		{"character varying(60)", "jsonb", `"x" SET DATA TYPE JSONB USING x::JSONB`, "true"},
		{"text", "uuid", "COLUMN x TYPE uuid USING CAST(x AS uuid)", "true"},
		{"mood2", `"Mood"`, `"x" TYPE "Mood" USING ("x"::text::"Mood")`, "true"},
		{"integer", "text", "x TYPE text", "true"},
		{"text", "jsonb", "x TYPE jsonb USING to_jsonb(x)", "false"},
		{"text", "jsonb", "x TYPE jsonb USING y::jsonb", "false"},
		{"text", "integer", "x TYPE int USING x::int * 100", "false"},
		{"boolean", "text", "x TYPE text", "false"},
		{"boolean", "mood2", "x TYPE mood2 USING x::text::mood2", "false"},
		{"jsonb", "integer", "x TYPE int USING x::int", "false"},
		{"numeric", "integer", "x TYPE int", "false"},
		{"text", "timestamp with time zone", "x TYPE timestamptz USING x::timestamptz", "false"},
	} {
		l.expect("n1", fmt.Sprintf(`healer_ddl.reads_alike(ROW(NULL, 'ALTER TABLE t ALTER %s', 0), '%s', '%s')`, c.clause, c.was, c.now), c.want)
	}
}

// The journal belongs to a lesser role than the subscriptions, so PostgreSQL undoes each setting that a record makes.
func TestBackfillKeepsTheUpdateOfAThirdNode(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.migrate("ALTER TABLE account ADD note text")
	l.run("n3", "app", "INSERT INTO account VALUES (1, 1)")
	l.delivered()
	l.link("n1", "DISABLE")
	l.run("n1", "app", "UPDATE account SET balance = 2")
	l.becomes("n2", "SELECT balance FROM account", "2")
	l.run("n3", "app", "UPDATE account SET note = 'filled'")
	l.becomes("n2", "SELECT note IS NULL FROM account", "false")
	l.expect("n2", "SELECT balance FROM account", "2")
}

func TestBackfillKeepsWhatAClientHasSet(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := ordered(t)
	l.migrate("INSERT INTO account VALUES (1, 5), (2, 5), (3, 5)", "ALTER TABLE account ADD cents int",
		"UPDATE account SET cents = 500 WHERE id = 1")
	const cents = "SELECT string_agg(cents::text, ' ' ORDER BY id) FROM account"
	batch := l.session("n1", "app").PgConn()
	l.Must(batch.Exec(t.Context(), "BEGIN; UPDATE account SET cents = balance * 100").Close())
	l.run("n2", "app", "UPDATE account SET balance = 7, cents = 700 WHERE id = 1", "UPDATE account SET cents = 800 WHERE id = 2")
	l.becomes("n3", cents, "700 800")
	l.Must(batch.Exec(t.Context(), "COMMIT").Close())
	l.delivered()
	for _, node := range l.Mesh.Names() {
		l.expect(node, cents, "700 800 500")
	}

	l.Log("one that replaces values does so everywhere")
	l.migrate("UPDATE account SET cents = NULL WHERE id = 1", "UPDATE account SET cents = coalesce(cents + 1, 0)")
	l.expect("n2", cents, "0 801 501")
}
