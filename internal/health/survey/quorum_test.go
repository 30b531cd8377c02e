package survey_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"healer/config"
	"healer/internal/health"
	"healer/internal/health/survey"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/workflowtest"
	"healer/postgres"
)

func TestWhatWeakensAQuorum(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := workflowtest.With(t.Context(), t, localpg.Options{Tables: []string{"t"}})
	for _, name := range l.Mesh.Names() { // the survey also logs in as a client would
		l.Config.Nodes = append(l.Config.Nodes, config.Node{Name: name, DSN: l.Mesh.Node(name).DSN()})
	}
	run := func(node, script string) {
		for sql := range strings.SplitSeq(script, "; ") {
			l.Exec(node, sql)
		}
	}
	servers := map[string]*postgres.Server{"n1": l.Servers["n1"], "n2": l.Servers["n2"], "n3": l.Servers["n3"]}
	// expect waits until the findings of a node with that code are these, and returns their remedies.
	expect := func(node, code string, want ...string) (remedies []string) {
		t.Helper()
		l.Eventually(code, func() error {
			var got []string
			remedies = nil
			facts := survey.Survey{Config: l.Config, Engine: l.Engine, Servers: servers}.Read(t.Context(), l.Engine.ObserveAll(t.Context()))
			for _, f := range health.Examine(facts) {
				if f.Node == node && f.Code == code {
					got, remedies = append(got, f.Detail), append(remedies, f.Remedy)
				}
			}
			if !slices.EqualFunc(got, want, strings.Contains) {
				return fmt.Errorf("got %q, want %q (%v)", got, want, facts.Servers[node].Err) //nolint:errorlint // it may be nil
			}
			return nil
		})
		return remedies
	}
	list := func(names string) {
		run("n1", "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'; SELECT pg_reload_conf()")
	}
	run("n1", "CREATE ROLE weak LOGIN IN ROLE pg_monitor; ALTER ROLE weak SET synchronous_commit = remote_write; CREATE DATABASE other; "+
		"CREATE UNLOGGED TABLE cache (id int); SELECT lo_create(0); ALTER SYSTEM SET synchronous_commit = local; ALTER SYSTEM SET fsync = off")
	run("n2", "ALTER SYSTEM SET wal_writer_delay = '200ms'; SELECT pg_reload_conf()")
	expect("n1", "quorum_weakened")

	// A setting that was made by hand is judged too.
	list("ANY 1 (*, backup)")
	expect("n1", "quorum_uncovered", "tables: public.cache (unlogged); large objects; other databases: other")
	run("n2", expect("n2", "quorum_slow", localpg.SubscriptionName("n2", "n1"))[0])
	expect("n2", "quorum_slow")
	remedies := expect("n1", "quorum_weakened", "remote_write for ROLE weak", "local for the server", "fsync is off", "contains *", "lists backup")

	l.Config.Commit = config.CommitQuorum
	expect("n1", "quorum_refused", "it lists backup")
	_, exact, _ := strings.Cut(remedies[4], ": ")
	list(exact)
	run("n1", strings.Join(remedies[:3], "; "))
	expect("n1", "quorum_weakened")
	expect("n1", "quorum_refused")

	patroni, err := l.Mesh.Node("n1").Connect(t.Context())
	l.Must(err)
	defer patroni.Close(t.Context())
	l.Must(patroni.PgConn().Exec(t.Context(), "SET application_name = 'Patroni heartbeat'").Close())
	expect("n1", "quorum_refused", "Patroni manages the server")

	servers["n1"], err = postgres.Open("n1", l.Mesh.Node("n1").DSN()+" user=weak")
	l.Must(err)
	t.Cleanup(servers["n1"].Close)
	run("n1", expect("n1", "quorum_rights", "lacks the privilege")[0])
	expect("n1", "quorum_rights")
}
