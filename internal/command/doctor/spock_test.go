package doctor_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// TestDoctorOfSpock checks a healthy mesh of Spock, and then one with deliberate problems. The
// remedies must work. It runs where HEALER_SPOCK_BINDIR names a PostgreSQL with Spock.
func TestDoctorOfSpock(t *testing.T) {
	t.Parallel()
	mesh := pgtest.Mesh(t, localpg.Options{Engine: localpg.Spock, Schema: []string{"CREATE TABLE kv (k bigint PRIMARY KEY, v text)"}})
	exec := func(node, sql string) {
		t.Helper()
		if err := mesh.Exec(context.Background(), node, sql); err != nil {
			t.Fatalf("%s: %s: %v", node, sql, err)
		}
	}
	if got := examined(t, mesh, 0).codes(); len(got) > 0 {
		t.Errorf("a healthy mesh: %v", got)
	}

	exec("n1", "ALTER SYSTEM SET spock.exception_behaviour = 'discard'")
	exec("n1", "SELECT pg_reload_conf()")
	exec("n2", "SELECT spock.sub_disable('"+localpg.SubscriptionName("n2", "n1")+"')")
	broken := []string{"n1 warning exception_behaviour", "n2 warning subscription_disabled"}
	look := func(want []string) (f found) {
		t.Helper()
		pgtest.Eventually(t, time.Minute, fmt.Sprintf("doctor finds %v", want), func() error {
			f = examined(t, mesh, 0)
			if !slices.Equal(slices.Compact(f.codes()), want) {
				return errors.New(strings.Join(f.codes(), ", "))
			}
			return nil
		})
		return f
	}
	for _, p := range look(broken).Problems {
		exec(p.Node, p.Remedy)
	}
	exec("n1", "SELECT pg_reload_conf()")
	look(nil)

	// A server without Spock is not taken for one that uses PostgreSQL's own replication.
	for _, from := range []string{"n1", "n2"} {
		exec("n3", "SELECT spock.sub_drop('"+localpg.SubscriptionName("n3", from)+"')")
	}
	exec("n3", "DROP EXTENSION spock CASCADE")
	f := examined(t, mesh, 1)
	if got := slices.DeleteFunc(f.codes(), func(c string) bool { return !strings.Contains(c, "_missing") }); !slices.Equal(got, []string{"n3 blocking engine_missing"}) {
		t.Errorf("an empty server: %+v", f.Problems)
	}
}
