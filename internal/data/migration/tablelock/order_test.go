package tablelock_test

import (
	"fmt"
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

func TestGatesStayClosedWhileTheMigrationWaitsForALinkThatIsBeingHealed(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	l.Everywhere("ALTER SYSTEM SET wal_sender_timeout = 0") // or the waiting worker starts again
	l.Everywhere("SELECT pg_reload_conf()")
	m := l.client("n1").must("BEGIN", toCents)
	sub, _ := l.mesh.Nodes[1].From("n3")
	l.Exec("n2", fmt.Sprintf("ALTER SUBSCRIPTION %q DISABLE", sub.Name))
	l.Exec("n2", fmt.Sprintf("SELECT pg_replication_origin_create('healer:link:app:%d:n3:schema_mismatch:0/1')", sub.ID))
	l.becomes(fmt.Sprintf("SELECT count(pid) FROM pg_stat_subscription WHERE subid = %d", sub.ID), "0", "n2")
	l.client("n3").must("UPDATE other SET sold = 1")
	l.becomes("SELECT min(sold) FROM other", "1", "n1")
	late := l.client("n2").start("UPDATE item SET price = price + 1 WHERE id = 1")
	l.becomes(waiters, "1", "n2")

	m.must("UPDATE other SET sold = 2", "COMMIT")
	committed := l.Text("n1", "SELECT now()::text")
	l.becomes(`SELECT count(*) FROM pg_stat_activity
		WHERE application_name = 'healer: waiting for n3' AND now() - interval '2 s' > '`+committed+`'`, "1", "n2")
	l.Exec("n2", fmt.Sprintf("ALTER SUBSCRIPTION %q ENABLE", sub.Name))
	l.Must(<-late)
	if got := l.Text("n2", prices); got != "500 501" {
		t.Fatalf("n2 has the prices %s", got)
	}
	l.becomes("SELECT min(sold) FROM other", "2")
}
