package installed_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/journal/journaltest"
	"healer/internal/installed"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/postgres/grants"
)

// lab is a mesh of two nodes with the event triggers, and no agent.
type lab struct {
	pgtest.Lab

	mesh journal.Mesh
	// role is that of the application.
	role string
}

const roles = `CREATE ROLE app LOGIN; CREATE ROLE reader LOGIN; CREATE ROLE healer LOGIN IN ROLE app; ALTER DATABASE app OWNER TO app;
	CREATE TABLE first (id int PRIMARY KEY); ALTER TABLE first OWNER TO app`

// superusers has publications of all tables and clients on every node. All is done by the superuser.
func superusers(t *testing.T) lab {
	t.Helper()
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{roles}}), role: "postgres"}
	l.mesh = journaltest.Connect(l.Lab, "postgres", journal.Settings{Record: true, Places: 10, Local: []string{"mine", "public.tmp_*"}}, false)
	return l
}

// plainRoles has publications that list their tables, and n2 is read-only. The subscriptions belong to a role, which like the
// application and Healer is no superuser.
func plainRoles(t *testing.T, subscriber string) lab {
	t.Helper()
	l := lab{Lab: pgtest.NewLab(t, localpg.Options{Nodes: 2, Schema: []string{roles}, Tables: []string{"first"}}), role: "app"}
	l.Everywhere(`DO $$ DECLARE s name := (SELECT subname FROM pg_subscription); BEGIN
		EXECUTE format('ALTER SUBSCRIPTION %I SET (password_required = false); ALTER SUBSCRIPTION %1$I OWNER TO ` + subscriber + `', s); END $$`)
	l.Everywhere(grants.Script("healer") + installed.Script("healer"))
	l.Exec("n2", "ALTER SYSTEM SET default_transaction_read_only = on")
	l.Must(l.Mesh.Node("n2").Reload())
	l.mesh = journaltest.Connect(l.Lab, "healer", journal.Settings{Record: true, Local: []string{"mine", "public.tmp_*"}}, true)
	return l
}

func (l lab) with(t *testing.T) lab {
	l.Lab = l.For(t)
	return l
}

// session is one of a role on a node.
func (l lab) session(node, role string) *pgx.Conn {
	l.Helper()
	conn, err := pgx.Connect(l.Context(), l.Mesh.Node(node).DSN()+" user="+role)
	l.Must(err)
	l.Cleanup(func() { _ = conn.Close(context.WithoutCancel(l.Context())) })
	return conn
}

// migrate sends each of the strings to n1, in one session of the application, and waits until n2 has them.
func (l lab) migrate(queries ...string) {
	l.Helper()
	l.run("n1", l.role, queries...)
	l.delivered()
}

// run sends each of the strings to a node, in one session of a role.
func (l lab) run(node, role string, queries ...string) {
	l.Helper()
	conn := l.session(node, role)
	defer func() { _ = conn.Close(l.Context()) }()
	for _, sql := range queries {
		if err := conn.PgConn().Exec(l.Context(), sql).Close(); err != nil {
			l.Fatalf("%s: %s", sql, explained(err))
		}
	}
}

// delivered is CaughtUp, but fails at once if a worker does.
func (l lab) delivered() {
	l.Helper()
	ctx, cancel := context.WithCancel(l.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- l.Mesh.WaitCaughtUp(ctx) }()
	l.Eventually("the links have delivered", func() error {
		if l.failures("n2") > 0 {
			l.Fatal("the apply worker of n2 has failed")
		}
		select {
		case err := <-done:
			l.Must(err)
			return nil
		default:
			return errors.New("not yet")
		}
	})
}

// failures counts those of a node's apply worker.
func (l lab) failures(node string) int64 {
	l.Helper()
	return pgtest.Value[int64](l.Lab, node, "SELECT sum(apply_error_count)::bigint FROM pg_stat_subscription_stats")
}

// refused runs SQL as a role on n1, and expects an error with that text.
func (l lab) refused(role, sql, text string) {
	l.Helper()
	conn := l.session("n1", role)
	defer func() { _ = conn.Close(l.Context()) }()
	if err := conn.PgConn().Exec(l.Context(), sql).Close(); err == nil || !strings.Contains(err.Error(), text) {
		l.Errorf("%s: got %v, want %q", sql, err, text)
	}
}

// expect checks the text that a query selects on a node.
func (l lab) expect(node, sql, want string) {
	l.Helper()
	if got := l.Text(node, "SELECT ("+sql+")::text"); got != want {
		l.Errorf("%s on %s: got %s, want %s", sql, node, got, want)
	}
}

func explained(err error) string {
	if pg, is := errors.AsType[*pgconn.PgError](err); is {
		return pg.Error() + "\n" + pg.Where
	}
	return err.Error()
}
