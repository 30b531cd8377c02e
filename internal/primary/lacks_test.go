package primary_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"healer/detector"
	"healer/internal/primary"
	"healer/planner"
	"healer/topology"
)

// afterLoss is a mesh whose n1 has failed, when n2 and n3 had applied it up to 0/50.
func afterLoss() planner.World {
	w := planner.World{Lives: []planner.Life{{Node: "n1", State: planner.StateFailed}, {Node: "n2", State: planner.StateUp}, {Node: "n3", State: planner.StateUp}}}
	w.Observation.Nodes = []topology.NodeState{{Name: "n1"}}
	for _, pair := range [][2]string{{"n2", "n3"}, {"n3", "n2"}} {
		w.Observation.Nodes = append(w.Observation.Nodes, topology.NodeState{
			Name: pair[0], Reachable: true, Flushed: 0x100,
			Subscriptions: []topology.Subscription{{Provider: "n1", Enabled: true, Progress: 0x50, Worker: topology.WorkerNone}, {Provider: pair[1], Progress: 0x100}},
		})
	}
	return w
}

func TestLacks(t *testing.T) {
	type nodes = []topology.NodeState
	for name, c := range map[string]struct {
		change func(w *planner.World, n nodes)
		why    string
	}{
		"level with the others": {func(*planner.World, nodes) {}, ""},
		"ahead of them":         {func(_ *planner.World, n nodes) { n[1].Subscriptions[0].Progress = 0x60 }, ""},
		"behind":                {func(_ *planner.World, n nodes) { n[2].Subscriptions[0].Progress = 0x60 }, "n2 is missing transactions from n1 that n3 has"},
		"a survivor applies":    {func(_ *planner.World, n nodes) { n[2].Subscriptions[0].Worker = topology.WorkerBusy }, "n3 is still applying"},
		"a survivor is silent":  {func(_ *planner.World, n nodes) { n[2] = topology.NodeState{Name: "n3"} }, "n3 cannot be queried"},
		"a survivor is lost too": {func(w *planner.World, n nodes) {
			n[2], w.Lives[2].State = topology.NodeState{Name: "n3"}, planner.StateFailed
		}, ""},
		"an unknown provider":     {func(_ *planner.World, n nodes) { n[2].Subscriptions[0].Provider = "" }, "which subscription on n3"},
		"only others reach it":    {func(w *planner.World, _ nodes) { w.Lives[0].State = planner.StateUp }, "n1 is up, but cannot be queried"},
		"it has applied none yet": {func(_ *planner.World, n nodes) { n[1].Subscriptions[0].Progress = 0 }, "n2 is missing"},
		"its first copy has all": {func(_ *planner.World, n nodes) {
			n[1].Subscriptions[0].Progress, n[1].Subscriptions[0].Copied = 0, 0x58
		}, ""},
	} {
		w := afterLoss()
		c.change(&w, w.Observation.Nodes)
		if l := primary.Lacks(w, "n2", []string{"n1"}); (l.Why == "") != (c.why == "") || !strings.Contains(l.Why, c.why) || len(l.Live) > 0 {
			t.Errorf("%s: %+v, want %q", name, l, c.why)
		}
	}
	if l := primary.Lacks(afterLoss(), "n2", []string{"n1", "n3"}); !slices.Equal(l.Live, []string{"n3"}) {
		t.Errorf("with a live origin: %+v", l)
	}
}

func TestAheadAndLag(t *testing.T) {
	w, all := afterLoss(), []string{"n1", "n2", "n3"}
	if got := primary.Ahead(w, "n2", []string{"n1"}, all); got != "" {
		t.Errorf("%s is ahead of its equal", got)
	}
	w.Observation.Nodes[2].Subscriptions[0].Progress = 0x60
	if got := primary.Ahead(w, "n2", []string{"n1"}, all); got != "n3" {
		t.Errorf("%q is ahead", got)
	}
	if lag, origin := primary.Lag(w.Observation, "n2"); lag != 0x10 || origin != "n1" {
		t.Errorf("%d bytes behind %s", lag, origin)
	}
	// Only a part of the WAL is replicated: what the slot has confirmed counts too.
	n3 := &w.Observation.Nodes[2]
	n3.Flushed, n3.Slots = 0x900, []topology.Slot{{Kind: topology.SlotMesh, To: "n2", Confirmed: 0x800}}
	if lag, origin := primary.Lag(w.Observation, "n2"); lag != 0x100 || origin != "n3" {
		t.Errorf("%d bytes behind %s", lag, origin)
	}
}

// The source of `node add` and `node rebuild` fences its live peers while it makes the snapshot.
func TestOutsideWhileAnotherNodeIsFilled(t *testing.T) {
	type nodes = []topology.NodeState
	fence := []topology.Fence{{Origin: "n3"}}
	for name, c := range map[string]struct {
		change  func(n nodes)
		outside bool
	}{
		"the source pauses":     {func(nodes) {}, false},
		"no node is filled":     {func(n nodes) { n[1].Bars = nil }, true},
		"two nodes fence it":    {func(n nodes) { n[0].Fences, n[0].Bars = fence, n[1].Bars }, true},
		"it has left a gap":     {func(n nodes) { n[1].Gaps = []topology.GapMark{{Origin: "n3"}} }, true},
		"it is refused as well": {func(n nodes) { n[0].Bars = []topology.Bar{{Node: "n3", Reason: "history_diverged"}} }, true},
	} {
		w := afterLoss()
		n := w.Observation.Nodes
		n[1].Fences, n[1].Bars = fence, []topology.Bar{{Node: "n4", Reason: topology.BarRebuild}}
		c.change(n)
		if why := primary.Outside(w, "n3"); (why != "") != c.outside {
			t.Errorf("%s: %q", name, why)
		}
	}
}

func TestBalancers(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(1000, 0).Add(time.Duration(ms) * time.Millisecond) }
	for name, c := range map[string]struct {
		// passed and failed are the times of checks.
		passed, failed []int
		now            int
		misled         bool
	}{
		"before its next check":   {[]int{0, 1000, 2000}, nil, 3100, true},
		"it has stopped asking":   {[]int{0, 1000, 2000}, nil, 4100, false},
		"a person has asked":      {[]int{0, 9000}, nil, 9100, false},
		"one check has failed":    {[]int{0, 1000, 2000}, []int{3000}, 3100, true},
		"and it is not repeated":  {[]int{0, 1000, 2000}, []int{3000}, 3400, false},
		"two checks have failed":  {[]int{0, 1000, 2000}, []int{3000, 3050}, 3060, true},
		"three have":              {[]int{0, 1000, 2000}, []int{3000, 3050, 3100}, 3110, false},
		"it was never told of it": {nil, []int{0, 1000, 2000}, 2100, false},
	} {
		var b primary.Balancers
		for i, ms := range slices.Concat(c.passed, c.failed) {
			b.Told("haproxy", i < len(c.passed), at(ms))
		}
		if got := b.Misled(at(c.now)); got != c.misled {
			t.Errorf("%s: misled is %v", name, got)
		}
	}
	var b primary.Balancers
	for i, passes := range []bool{false, false, false, true} {
		b.Told("haproxy", passes, at(100*i))
	}
	if !b.Misled(at(700)) {
		t.Error("a balancer that has just found the primary does not count")
	}
}

func TestUnwell(t *testing.T) {
	seen := func(node string, life detector.Life, kind detector.Kind, condition detector.Condition, lasted time.Duration) detector.Verdict {
		return detector.Verdict{Node: node, Life: life, Evidence: []detector.Evidence{{Observer: "n1", Kind: kind, Condition: condition, Lasted: lasted}}}
	}
	up := func(node string) detector.Verdict {
		return seen(node, detector.LifeUp, detector.Refuting, detector.Answered, 0)
	}
	silent := func(node string, d time.Duration) detector.Verdict {
		return seen(node, detector.LifeSuspected, detector.Silent, detector.HostSilent, d)
	}
	dead := func(node string) detector.Verdict {
		return seen(node, detector.LifeSuspected, detector.Positive, detector.Refused, 0)
	}
	type all = []detector.Verdict
	for name, c := range map[string]struct {
		verdicts all
		why      string
	}{
		"only the other agents are gone": {all{up("n1"), up("n2"), up("n3")}, ""},
		"a hiccup":                       {all{silent("n1", lease/2), up("n2"), up("n3")}, ""},
		"hung without a verdict":         {all{silent("n1", lease), up("n2"), up("n3")}, "does not answer"},
		"down without a verdict":         {all{dead("n1"), up("n2"), up("n3")}, "is down"},
		"one peer is silent":             {all{up("n1"), silent("n2", lease), up("n3")}, ""},
		"both are":                       {all{up("n1"), silent("n2", lease), silent("n3", lease)}, "cut off"},
		"both are dead":                  {all{up("n1"), dead("n2"), dead("n3")}, ""},
		"the other of two is silent":     {all{up("n1"), silent("n2", lease)}, ""},
	} {
		why := primary.Sight{Self: "n1", Verdicts: c.verdicts, Agents: []string{"n1"}, Patience: lease}.Unwell()
		if (why == "") != (c.why == "") || !strings.Contains(why, c.why) {
			t.Errorf("%s: %q, want %q", name, why, c.why)
		}
	}
}
