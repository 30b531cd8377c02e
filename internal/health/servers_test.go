package health

import (
	"testing"

	"healer/api"
	"healer/config"
	"healer/topology"
)

func TestWALNeedsALimit(t *testing.T) {
	t.Parallel()
	f := healthy()
	f.Config.Profile = config.HandsOff
	n := topology.NodeState{Name: "n1", Findings: []topology.Finding{{Code: "max_slot_wal_keep_size"}}}
	if found := append(prerequisites(f, n), unlimitedWAL(f, n)...); len(found) > 0 {
		t.Errorf("with PostgreSQL's own limit: %+v", found)
	}
	f.Agents = map[string]api.Status{"n1": {WALUnlimited: "permission denied"}}
	if found := unlimitedWAL(f, n); len(found) != 1 || found[0].Severity != Warning {
		t.Errorf("without a limit: %+v", found)
	}
}
