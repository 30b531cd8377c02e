package tablelock_test

import (
	"strings"
	"testing"

	"healer/internal/lab/localpg/pgtest"
)

// An agent that expects a migration is only nudged. If it hangs, the others are woken after all.
func TestExpectingAgentThatHangsHoldsUpNoMigration(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := newLab(t)
	nap := l.login("n1", "healer").start("SET application_name = 'healer: awaiting migrations soon'", "SELECT pg_sleep(600)")
	l.becomes("SELECT count(*) FROM pg_stat_activity WHERE application_name ~ 'soon' AND wait_event = 'PgSleep'", "1", "n1")
	m := l.client("n1").must("BEGIN", toCents)
	if err := <-nap; err == nil || !strings.Contains(err.Error(), "57014") {
		t.Errorf("the nap has ended with %v, but should be cancelled", err)
	}
	late := l.client("n2").start("UPDATE item SET price = price + 1")
	l.becomes(waiters, "1", "n2")
	m.must("COMMIT")
	l.Must(<-late)
	l.becomes(prices, "501")
}
