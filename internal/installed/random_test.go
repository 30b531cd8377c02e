package installed_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/data/migration/randomddl"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
)

// writeSQL tries to give each table a row, and to change the ones that it has.
const writeSQL = `DO $$ DECLARE t regclass; BEGIN
	FOR t IN SELECT oid FROM pg_class WHERE oid >= 16384 AND relkind = 'r' AND relpersistence = 'p' AND relnamespace <> 'healer_ddl'::regnamespace LOOP
		BEGIN EXECUTE format('INSERT INTO %%s (id) VALUES (%d)', t); EXCEPTION WHEN OTHERS THEN END;
		BEGIN EXECUTE format('UPDATE %%s SET n = 2 WHERE id < %[1]d', t); EXCEPTION WHEN OTHERS THEN END;
	END LOOP;
END $$`

// TestRandomMigrationsArriveWhole draws statements between writes. HEALER_DDL_SEEDS=100-199 tries other seeds.
func TestRandomMigrationsArriveWhole(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	var from, to uint64
	if _, err := fmt.Sscanf(cmp.Or(os.Getenv("HEALER_DDL_SEEDS"), "1-3"), "%d-%d", &from, &to); err != nil {
		t.Fatal(err)
	}
	mesh := superusers(t)
	mesh.Everywhere(`ALTER ROLE app SUPERUSER; CREATE ROLE "Read er"`)
	for seed := from; seed <= to && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { mesh.with(t).drawMigration(seed) })
	}
}

func (l lab) drawMigration(seed uint64) {
	r := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // a seed must repeat
	l.migrate(`DO $$ DECLARE s name; BEGIN FOR s IN SELECT nspname FROM pg_namespace WHERE nspname !~ '^(pg_|information_schema|healer_ddl)' LOOP
		EXECUTE format('DROP SCHEMA %I CASCADE', s); END LOOP; END $$; CREATE SCHEMA public; ` + randomddl.FirstSchema)
	reader, err := l.mesh.Servers["n1"].Session(l.Context())
	l.Must(err)
	defer postgres.Hangup(reader)
	var ran []string
	defer func() {
		if l.Failed() {
			l.Logf("the author ran:\n%s", strings.Join(ran, ";\n"))
		}
	}()
	client := l.session("n1", l.role).PgConn()
	var now *catalog.Snapshot
	for range 15 {
		now, err = catalog.Read(l.Context(), reader, now)
		l.Must(err, client.Exec(l.Context(), fmt.Sprintf(writeSQL, 10+r.IntN(10))).Close())
		for range 6 {
			sql := randomddl.Draw(r, now)
			if err := client.Exec(l.Context(), sql).Close(); err == nil && sql != "" {
				ran = append(ran, sql)
			} else if err != nil && strings.Contains(explained(err), "healer_ddl.") {
				l.Fatalf("%s: %s", sql, explained(err))
			}
		}
	}
	l.delivered()
	journaltest.Alike(l.Lab, "n1")
}
