package installed_test

import (
	"fmt"
	"strings"
	"testing"

	"healer/internal/data/migration/journal"
	"healer/topology"
)

// The servers of the tests do not have the bug, so n2 only pretends to run such a release.
func TestReleasesThatForgetTheOrigin(t *testing.T) {
	t.Parallel()
	l := superusers(t)
	for version, want := range map[int]bool{160004: false, 160005: true, 160008: true, 160009: false, 170000: true, 170004: true, 170005: false, 180000: false} {
		if got := journal.ForgetsOrigin(topology.NodeState{Version: version}); (got != nil) != want {
			t.Errorf("%d has the fault %v", version, got)
		}
		l.expect("n1", fmt.Sprintf("healer_ddl.forgets_origin(%d)", version), fmt.Sprint(want))
	}

	n1, n2 := l.mesh.Servers["n1"], &l.mesh.Nodes[1]
	fixed, faulty := *n2, *n2
	faulty.Version = 170004
	connect := func(seen topology.NodeState, records string) {
		t.Helper()
		*n2 = seen
		_, err := l.mesh.Connect(t.Context())
		l.Must(err)
		l.expect("n1", "healer_ddl.active()", records)
		l.expect("n2", "healer_ddl.active()", records)
	}
	if err := journal.MayAdd(t.Context(), faulty, n1); err == nil || !strings.Contains(err.Error(), "17.4") {
		t.Errorf("adding such a node to a mesh that records: %v", err)
	}
	connect(faulty, "false")
	l.Must(journal.MayAdd(t.Context(), faulty, n1))
	connect(topology.NodeState{Name: "n2"}, "false") // it is down, and would get the records later
	connect(fixed, "true")

	*n2 = faulty
	l.Must(l.mesh.Admit(t.Context(), "n2", "n1", nil))
	l.expect("n1", "healer_ddl.active()", "false")
	connect(fixed, "true")

	// A record that was written before anybody knew of the release is left to an agent.
	l.Exec("n2", `SET healer.record_ddl = off; CREATE OR REPLACE FUNCTION healer_ddl.forgets_origin(version integer) RETURNS boolean LANGUAGE sql AS 'SELECT true'`)
	l.Exec("n1", "CREATE TYPE mood AS ENUM ('good')")
	l.stopped("a Healer agent has to apply it")
	l.expect("n2", "to_regtype('mood') IS NULL", "true")
}

func TestNothingIsRecordedOnAnUntestedMajor(t *testing.T) {
	t.Parallel()
	nodes := []topology.NodeState{{Version: 180006}, {Version: 190000}}
	if !journal.Recordable(nodes[:1]) || journal.Recordable(nodes) {
		t.Error("PostgreSQL 18 is tested, and 19 is not")
	}
}
