package primary_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"healer/internal/primary"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// fencedOff is afterLoss once n2 and n3 are fenced off from n1, with n3 at that position of n1.
func fencedOff(n3 topology.LSN) planner.World {
	w := afterLoss()
	for i := range w.Observation.Nodes[1:] {
		n := &w.Observation.Nodes[1+i]
		n.Fences, n.Subscriptions[0].Enabled, n.Subscriptions[1].Enabled = []topology.Fence{{Origin: "n1"}}, false, true
	}
	w.Observation.Nodes[1].Slots = []topology.Slot{{Kind: topology.SlotRecovery, To: "n3", Confirmed: 0x80}, {Kind: topology.SlotMesh, To: "n1", Confirmed: 0x90}}
	w.Observation.Nodes[2].Subscriptions[0].Progress = n3
	return w
}

// endTerms lets n2 succeed n1, and returns what it has made.
func endTerms(w planner.World) string {
	marks, holds := primary.EndTerms(w, "n2", []string{"n1"})
	var made []string
	for _, m := range marks {
		on := &w.Observation.Nodes[slices.Index(w.Observation.Names(), m.On)]
		on.Owed = append(on.Owed, topology.Owed{Node: m.Node, Origin: m.Node, Rows: m.Rows})
		made = append(made, fmt.Sprintf("%s: %s %s", m.On, m.Node, m.Rows))
	}
	for _, l := range holds {
		sub := &w.Observation.Nodes[2].Subscriptions[1]
		sub.Enabled, sub.Takeover = false, topology.Takeover{Cause: term.Held}
		made = append(made, fmt.Sprintf("%s holds %s", l.Node, l.Subscription.Provider))
	}
	return strings.Join(made, "; ")
}

func TestEndTerms(t *testing.T) {
	const deposed = "n2: n1 !0/90,0/50; n3: n1 !0/0,0/50"
	const behind = "; n2: n3 ^0/80,n1,0/50,n2,0/100"
	type nodes = []topology.NodeState
	for name, c := range map[string]struct {
		n3     topology.LSN
		change func(nodes)
		want   string
	}{
		"all are level":   {0x50, func(nodes) {}, deposed},
		"one is behind":   {0x40, func(nodes) {}, deposed + behind + "; n3 holds n2"},
		"on an extension": {0x40, func(n nodes) { n[2].Engine = "spock" }, deposed + behind},
		"it is held for an earlier term": {0x40, func(n nodes) {
			n[2].Subscriptions = append(n[2].Subscriptions, topology.Subscription{Provider: "n4", Takeover: topology.Takeover{Cause: term.Held}})
		}, deposed + behind},
		"it is rejoining": {0x40, func(n nodes) { n[1].Fences = append(n[1].Fences, topology.Fence{Origin: "n3"}) }, deposed + behind},
		"it is away":      {0, func(n nodes) { n[2] = topology.NodeState{Name: "n3"} }, "n2: n1 !0/90,0/50; n2: n3 ^0/80,n1,FFFFFFFF/FFFFFFFF,n2,0/100"},
		"it is away, and had confirmed all to the live predecessor": {0, func(n nodes) {
			n[0] = topology.NodeState{Name: "n1", Reachable: true, Slots: []topology.Slot{{Kind: topology.SlotMesh, To: "n3", Confirmed: 0x58}}}
			n[1].Fences, n[2] = nil, topology.NodeState{Name: "n3"}
		}, ""},
	} {
		w := fencedOff(c.n3)
		c.change(w.Observation.Nodes)
		if endTerms(w) != c.want {
			w = fencedOff(c.n3)
			c.change(w.Observation.Nodes)
			t.Errorf("%s: %s\nwant %s", name, endTerms(w), c.want)
		}
	}
}

func TestNodeThatStaysAwayIsMarkedOnce(t *testing.T) {
	w := fencedOff(0)
	w.Observation.Nodes[2] = topology.NodeState{Name: "n3"}
	endTerms(w)
	if again := endTerms(w); again != "" {
		t.Errorf("the next term adds %s", again)
	}
	for node, want := range map[string]bool{"n1": true, "n2": false, "n3": true} {
		if why := primary.WhyUnverified(w.Observation, node); (why != "") != want {
			t.Errorf("%s: %q", node, why)
		}
	}
	for _, o := range w.Observation.Nodes[1].Owed {
		if from, is := o.Backlog(); !is || from < 0x80 || o.Delayed() != (o.Node == "n3") {
			t.Errorf("%+v is not the mark of a backlog", o)
		}
	}
}

func TestUnfenced(t *testing.T) {
	w := afterLoss()
	if got := primary.Unfenced(w, []string{"n1", "n3"}); len(got) != 2 || got[0].Subscription.Provider != "n1" || got[1].Node != "n3" {
		t.Errorf("after the loss: %+v", got)
	}
	w.Lives[0].State = planner.StateUp
	if len(primary.Unfenced(w, []string{"n1"})) > 0 {
		t.Error("a node that others reach is to be fenced")
	}
	if got := primary.Unfenced(fencedOff(0x50), []string{"n1"}); len(got) > 0 {
		t.Errorf("after the fences: %+v", got)
	}
}

func clone(w planner.World) planner.World {
	w.Observation.Nodes = slices.Clone(w.Observation.Nodes)
	for i, n := range w.Observation.Nodes {
		w.Observation.Nodes[i].Subscriptions = slices.Clone(n.Subscriptions)
	}
	return w
}

// TestOrderIsProvenOnlyIfItWasKept lets n3 apply both terms at random, with and without a hold. It is never proven after it has
// applied a transaction of n2 too early, and a hold that lasts always ends in a proof.
func TestOrderIsProvenOnlyIfItWasKept(t *testing.T) {
	for seed := range uint64(200) {
		r, w, held := rand.New(rand.NewPCG(seed, 1)), fencedOff(0x4c), seed%2 == 0
		endTerms(w)
		old, next := &w.Observation.Nodes[2].Subscriptions[0], &w.Observation.Nodes[2].Subscriptions[1]
		if !held {
			next.Takeover = topology.Takeover{}
		}
		early, proven := false, false
		for range 60 {
			before := clone(w)
			old.Progress = min(old.Progress+topology.LSN(r.UintN(2)), 0x50)
			if !term.Holds(*next) && r.IntN(8) == 0 {
				next.Progress++
				early = early || old.Progress < 0x50
			}
			o := primary.JudgeOrder(before, w)
			proven = proven || len(o.Proven) > 0
			if len(o.Released) > 0 {
				next.Takeover = topology.Takeover{}
			}
		}
		if proven && early || held && (!proven || term.Holds(*next)) {
			t.Fatalf("seed %d: held %t, applied too early %t, proven %t, in the end %+v", seed, held, early, proven, next)
		}
	}
}

func TestHoldWithoutMarksIsReleased(t *testing.T) {
	before, w := fencedOff(0x40), fencedOff(0x40)
	endTerms(w)
	w.Observation.Nodes[1] = topology.NodeState{Name: "n2"} // the marks were there
	if o := primary.JudgeOrder(before, w); len(o.Held) != 1 {
		t.Errorf("at first sight: %+v", o)
	}
	if o := primary.JudgeOrder(w, w); len(o.Released) != 1 || len(o.Proven) > 0 {
		t.Errorf("at second sight: %+v", o)
	}
}
