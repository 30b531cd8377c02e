package installed_test

import (
	"fmt"
	"strconv"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/internal/installed"
	"healer/internal/lab/localpg/pgtest"
)

// state reads that of n1.
func (l lab) state() journal.State {
	l.Helper()
	state, err := journal.Read(l.Context(), l.mesh.Servers["n1"])
	l.Must(err)
	return state
}

// reconnect does what the acting agent does regularly.
func (l lab) reconnect() {
	l.Helper()
	_, err := l.mesh.Connect(l.Context())
	l.Must(err)
}

// pretend has a function of n1 return a constant.
func (l lab) pretend(function, kind, value string) {
	l.Helper()
	l.Exec("n1", fmt.Sprintf(`SET LOCAL healer.record_ddl = off;
		CREATE OR REPLACE FUNCTION healer_ddl.%s() RETURNS %s LANGUAGE sql AS $$SELECT '%s'::%[2]s$$`,
		function, kind, value))
}

// suitsOldAgents is true if the agents of the releases with a hash would install nothing.
const suitsOldAgents = `healer_ddl.state() @>
	'{"version": "7931c673ca8e", "revision": "6305b287ded6", "disabled": false}'`

func TestOnlyEarlierVersionsAreReplaced(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	l := superusers(t)
	for version, state := range map[int]string{
		1: `{"version": "7931c673ca8e"}`,
		2: `{"version": "7931c673ca8e", "revision": "630512345678"}`,
	} {
		l.pretend("version", "text", "630512345678") // a hash may look like a number
		l.pretend("state", "jsonb", state)
		if got := l.state().Version; got != version {
			t.Errorf("%s is version %d, want %d", state, got, version)
		}
		l.reconnect()
		l.expect("n1", "healer_ddl.version()", strconv.Itoa(installed.Version))
	}
	l.expect("n1", suitsOldAgents, "true")

	later := strconv.Itoa(installed.Version + 1)
	l.pretend("version", "text", later)
	l.Exec("n1", "ALTER EVENT TRIGGER _healer_ddl_end_2 DISABLE")
	if changed, err := l.mesh.Connect(t.Context()); changed || err != nil {
		t.Errorf("with a later version: changed %t, error %v", changed, err)
	}
	l.Exec("n1", installed.Script("healer"))
	l.expect("n1", "healer_ddl.version()", later)
}
