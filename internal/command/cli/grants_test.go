package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"healer/internal/concurrent/parallel"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// People run psql -c "$(healer grants)". The rest of Linux's 128 KiB is for the grants that a configuration file adds,
// which take under 2 KiB.
func TestGrantsFitIntoOneArgument(t *testing.T) {
	t.Parallel()
	const most = 124 << 10
	var out strings.Builder
	cmd := App{}.grantsCommand()
	cmd.SetOut(&out)
	cmd.SetArgs([]string{"--role", strings.Repeat("r", 63)})
	if err := cmd.Execute(); err != nil || out.Len() > most || !strings.Contains(out.String(), "The event triggers") {
		t.Errorf("%d bytes, want the event triggers in at most %d; error %v", out.Len(), most, err)
	}
}

// Provisioning tools run the script in several databases of a server at once, and several hosts may do so for one.
func TestGrantsRunSideBySide(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	var out strings.Builder
	cmd := App{}.grantsCommand()
	cmd.SetOut(&out)
	cmd.SetArgs([]string{"--role", "a $turn$ b", "-o", "json"})
	l := pgtest.NewLab(t, localpg.Options{Nodes: 1})
	l.Must(cmd.Execute())
	var script granted
	l.Must(json.Unmarshal([]byte(out.String()), &script))

	server := l.Mesh.Node("n1")
	dsns := []string{server.DSN(), server.DSN(), server.DSN(), server.DSNFor("postgres")}
	l.Must(parallel.Each(dsns, func(_ int, dsn string) error {
		conn, err := pgx.Connect(t.Context(), dsn)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close(t.Context()) }()
		for _, s := range script.Statements {
			if err := conn.PgConn().Exec(t.Context(), s.SQL).Close(); err != nil {
				return err
			}
		}
		return nil
	}))
	if l.Text("n1", "SELECT has_function_privilege('a $turn$ b', 'healer_ddl.state()', 'EXECUTE')::text") != "true" {
		t.Error("the role has not got its privileges")
	}
}
