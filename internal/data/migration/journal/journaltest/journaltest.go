// Package journaltest enables the event triggers in a test mesh, and compares the nodes.
package journaltest

import (
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/google/go-cmp/cmp"

	"healer/internal/data/migration/journal"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/native"
)

// Connect sets up the journal as an agent would that logs in as role, on all nodes or only on the named ones. It returns the
// observed mesh.
func Connect(l pgtest.Lab, role string, s journal.Settings, readOnly bool, only ...string) journal.Mesh {
	l.Helper()
	m := Observe(l, role, s, readOnly, only...)
	_, err := m.Connect(l.Context())
	l.Must(err)
	return m
}

// Observe returns the mesh that Connect would set up.
func Observe(l pgtest.Lab, role string, s journal.Settings, readOnly bool, only ...string) journal.Mesh {
	l.Helper()
	servers := map[string]*postgres.Server{}
	for _, n := range l.Mesh.Nodes() {
		if len(only) > 0 && !slices.Contains(only, n.Name()) {
			continue
		}
		server, err := postgres.Open(n.Name(), n.DSN()+" user="+role)
		l.Must(err)
		l.Cleanup(server.Close)
		servers[n.Name()] = server
	}
	e := native.New(engine.Options{Cluster: "app", Servers: servers, Log: slog.New(slog.DiscardHandler)})
	defer e.Close()
	return journal.Mesh{Nodes: e.ObserveAll(l.Context()).Nodes, Servers: servers, Settings: s, ReadOnly: readOnly}
}

// ownLines matches the lines of a dump that differ between nodes by design.
var ownLines = regexp.MustCompile(`(?m)^(--|\\|    (START WITH|(NO )?M(IN|AX)VALUE)).*\n`)

// Schema returns a node's schema as pg_dump prints it.
func Schema(l pgtest.Lab, node string) string {
	l.Helper()
	program := filepath.Join(l.Text(node, "SELECT setting FROM pg_config WHERE name = 'BINDIR'"), "pg_dump")
	out, err := exec.CommandContext(l.Context(), program, "-s", "--no-subscriptions", "-N", "healer_ddl", l.Mesh.Node(node).DSN()).Output()
	l.Must(err)
	return ownLines.ReplaceAllString(string(out), "")
}

// rowsSQL selects a query for the rows of all tables and materialized views that are replicated.
const rowsSQL = `SELECT coalesce(string_agg(format('SELECT %L || r_::text FROM ONLY %s r_', oid::regclass || ' ', oid::regclass), ' UNION ALL '), 'SELECT ''''')
	FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'm') AND relpersistence = 'p' AND relispopulated`

// Rows returns a node's rows, one per line.
func Rows(l pgtest.Lab, node string) string {
	l.Helper()
	return l.Text(node, fmt.Sprintf(`SELECT coalesce(string_agg(r, E'\n' ORDER BY r), '') FROM (%s) all_rows(r)`, l.Text(node, rowsSQL)))
}

// Alike fails the test unless all nodes have the same schema and rows as model.
func Alike(l pgtest.Lab, model string) {
	l.Helper()
	all := func(node string) []string { return strings.Split(Schema(l, node)+Rows(l, node), "\n") }
	want := all(model)
	for _, node := range l.Mesh.Names() {
		if node == model {
			continue
		}
		if diff := cmp.Diff(want, all(node)); diff != "" {
			l.Fatalf("-%s +%s:\n%s", model, node, diff)
		}
	}
}
