package installed_test

import (
	"os"
	"strings"
	"testing"

	"healer/internal/data/migration/journal/journaltest"
)

// setUps are the two meshes that differ most.
func setUps() map[string]func(*testing.T) lab {
	return map[string]func(*testing.T) lab{
		"superusers":  superusers,
		"plain roles": func(t *testing.T) lab { t.Helper(); return plainRoles(t, "healer") },
	}
}

// TestMigrationsArriveWhole runs those of testdata/migrations.sql. A line of two dashes ends a query string there.
func TestMigrationsArriveWhole(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("testdata/migrations.sql")
	if err != nil {
		t.Fatal(err)
	}
	for name, setUp := range setUps() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			mesh := setUp(t)
			cleaner := mesh.session("n1", mesh.role).PgConn()
			for _, migration := range strings.Split(string(text), "== ")[1:] {
				name, sql, _ := strings.Cut(migration, "\n")
				t.Run(name, func(t *testing.T) {
					l := mesh.with(t)
					l.Must(cleaner.Exec(t.Context(), "DROP SCHEMA IF EXISTS public, other CASCADE; CREATE SCHEMA public").Close())
					l.migrate(strings.Split(sql, "\n--\n")...)
					journaltest.Alike(l.Lab, "n1")
				})
				if mesh.failures("n2") > 0 {
					break
				}
			}
		})
	}
}
