package facts

import (
	"testing"
	"time"

	"healer/config"
	"healer/internal/agent/publish"
	"healer/internal/agent/schedule"
	"healer/internal/data/migration/drift"
	"healer/internal/health"
	"healer/internal/health/survey"
	"healer/planner"
	"healer/topology"
)

// A link that is missing for a moment is not reported, nor one to a node that is not up.
func TestMissingLinksAreReportedAfterAWhile(t *testing.T) {
	t.Parallel()
	whole := topology.Observation{Nodes: []topology.NodeState{
		{Name: "n1", Reachable: true, Subscriptions: []topology.Subscription{{Provider: "n2", Enabled: true}}},
		{Name: "n2", Reachable: true, Subscriptions: []topology.Subscription{{Provider: "n1", Enabled: true}}},
	}}
	broke := topology.Observation{Nodes: []topology.NodeState{{Name: "n1", Reachable: true}, whole.Nodes[1]}}
	away := topology.Observation{Nodes: []topology.NodeState{{Name: "n1"}, whole.Nodes[1]}}
	at := time.Unix(1000, 0)
	const up, failed = planner.StateUp, planner.StateFailed
	f := Facts{Survey: survey.Survey{Config: &config.Config{}}, Shared: &publish.Findings{}, Schemas: drift.NewWatcher(drift.Options{})}
	for i, step := range []struct {
		after time.Duration
		obs   topology.Observation
		n2    planner.State
		want  int
	}{
		{0, whole, up, 0},
		{time.Second, broke, up, 0},
		{schedule.Patience, broke, up, 1},
		{0, broke, failed, 0},
		{time.Second, whole, up, 0},
		{time.Second, broke, up, 0},
		{schedule.Patience, broke, up, 1},
		{time.Second, away, up, 0},
		{time.Second, broke, up, 0}, // it was just started
		{schedule.Patience, broke, up, 1},
	} {
		at = at.Add(step.after)
		f.Record(step.obs, at)
		lives := []planner.Life{{Node: "n1", State: up}, {Node: "n2", State: step.n2}}
		found := health.ByNode(f.Of(planner.World{Observation: step.obs, Lives: lives, Now: at}))
		got := found["n1"]
		if len(got) != step.want || (step.want > 0 && got[0].Code != topology.FindingLinkMissing) {
			t.Errorf("step %d: %+v", i, got)
		}
		if other := found["n2"]; len(other) > 0 {
			t.Errorf("step %d: n2: %+v", i, other)
		}
	}
}

// A reader counts from the moment that its slot is observed, until its node is seen to record beside it.
func TestAReaderMayStopTheRecordingBeforeItIsExamined(t *testing.T) {
	t.Parallel()
	unrecorded := []health.Finding{{Code: "ddl_unrecorded"}}
	for name, c := range map[string]struct {
		kind     topology.SlotKind
		examined map[string][]string
		found    []health.Finding
		want     bool
	}{
		"a new reader":                {topology.SlotForeign, map[string][]string{"n3": nil}, nil, true},
		"a reader that could stop":    {topology.SlotForeign, map[string][]string{"n3": {"s"}}, unrecorded, true},
		"a harmless reader":           {topology.SlotForeign, map[string][]string{"n3": {"s"}}, nil, false},
		"a fault of that node alone":  {topology.SlotMesh, map[string][]string{"n3": nil}, unrecorded, false},
		"a mesh without the triggers": {topology.SlotForeign, nil, nil, false},
	} {
		f := Facts{examined: c.examined, unrecorded: map[string][]health.Finding{"n3": c.found}}
		n3 := topology.NodeState{Name: "n3", Slots: []topology.Slot{{Name: "s", Kind: c.kind}}}
		if got := f.ReadersMayStopRecording(n3); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
