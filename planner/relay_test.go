package planner_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"healer/planner"
	"healer/topology"
)

// cutMesh is what the agent of n2 knows when n3 has no route to n1, and lags behind n2.
type cutMesh struct {
	planner.World
	notes planner.RelayNotes
}

func newCutMesh() *cutMesh {
	names := []string{"n1", "n2", "n3"}
	m := &cutMesh{notes: planner.RelayNotes{}, World: planner.World{
		Self: "n2", Agents: names, Now: time.Unix(1000, 0),
		Orders: planner.Orders{Policy: planner.Policy{Mode: planner.ModeAuto, HealLinks: true}},
		Flows:  topology.Flows{{Provider: "n1", Subscriber: "n3", State: topology.FlowFailing, Cause: topology.Cause{Kind: topology.CauseNoRoute}}},
	}}
	for _, name := range names {
		n := topology.NodeState{Name: name, Reachable: true, Flushed: 100}
		for _, peer := range names {
			if peer != name {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{Name: peer, Provider: peer, Enabled: true, Slot: name, Progress: 50})
				n.Slots = append(n.Slots, topology.Slot{Name: peer, Kind: topology.SlotMesh, To: peer, Confirmed: 60}, topology.Slot{Kind: topology.SlotRecovery, To: peer})
			}
		}
		m.Observation.Nodes, m.Lives = append(m.Observation.Nodes, n), append(m.Lives, planner.Life{Node: name, State: planner.StateUp})
	}
	m.fromN1(3).Progress = 30
	return m
}

func (m *cutMesh) node(n int) *topology.NodeState      { return &m.Observation.Nodes[n-1] }
func (m *cutMesh) fromN1(n int) *topology.Subscription { return &m.node(n).Subscriptions[0] }
func (m *cutMesh) hide(n int)                          { *m.node(n) = topology.NodeState{Name: m.node(n).Name} }
func (m *cutMesh) loseSlot()                           { m.node(1).Slots[2].WALStatus = "lost" }

func (m *cutMesh) relayed(failures int) {
	m.Flows, m.fromN1(3).Enabled = nil, false
	m.fromN1(3).Takeover = topology.Takeover{Cause: topology.CauseNoRoute, From: 30, Via: "n2"}
	m.notes[planner.Direction{Provider: "n1", Subscriber: "n3"}] = planner.RelayNote{Tried: m.Now, Failures: failures}
}

func (m *cutMesh) decided() string {
	d := m.Relaying(planner.RelayRequest{Notes: m.notes, Inspected: map[string]topology.Observation{"n1": m.Observation}})
	var words []string
	for _, s := range d.Plan.Steps {
		words = append(words, string(s.Kind))
	}
	if len(d.Plan.Relays) > 0 && d.Plan.Relays[0].End {
		words = append(words, "(ends)")
	}
	if r := d.Refused[planner.Direction{Provider: "n1", Subscriber: "n3"}]; r != nil {
		words = append(words, fmt.Sprintf("(%s %s)", r.Reason, r.Node))
	}
	for _, c := range planner.Decide(m.World).Cases {
		if r := c.Readmission; r != nil && r.Refusal == nil && !r.Plan.Empty() {
			words = append(words, "(readmit "+r.Plan.Node+")")
		}
	}
	return strings.Join(words, " ")
}

func TestRelaying(t *testing.T) {
	t.Parallel()
	const round, last = "fence clone advance subscribe confirm verify release", "fence release (ends)"
	for name, c := range map[string]struct {
		change func(*cutMesh)
		want   string
	}{
		"no route":             {func(*cutMesh) {}, round},
		"another agent":        {func(m *cutMesh) { m.Self = "n1" }, ""},
		"only report":          {func(m *cutMesh) { m.Orders.Policy.HealLinks = false; m.loseSlot() }, ""},
		"paused":               {func(m *cutMesh) { m.Orders.Paused = []string{"n1"} }, "(paused )"},
		"another cause":        {func(m *cutMesh) { m.Flows[0].Cause.Kind = topology.CauseLock }, ""},
		"disabled by a person": {func(m *cutMesh) { m.fromN1(3).Enabled = false; m.loseSlot() }, ""},
		"other publications":   {func(m *cutMesh) { m.fromN1(2).Publications = []string{"some"} }, "(no_relay n3)"},
		"n2 has skipped":       {func(m *cutMesh) { m.fromN1(2).Skipped = true }, "(no_relay n3)"},
		"lost slot":            {(*cutMesh).loseSlot, "fence slots clone advance subscribe confirm hand_over verify release"},
		"lost slot, no log":    {func(m *cutMesh) { m.loseSlot(); m.node(2).Slots[3].WALStatus = "lost" }, "(no_relay n3)"},
		"its tables cannot be decoded": {func(m *cutMesh) {
			m.loseSlot()
			m.Self, m.Orders.Policy.Readmit = "n1", true
			link := planner.Direction{Provider: "n1", Subscriber: "n3"}
			m.Stopped = map[string]planner.Refusal{link.PlanID(m.Observation.Cluster): {Reason: planner.NoRelay}}
		}, "(readmit n3)"},
		"all slots of n1 gone": {func(m *cutMesh) { m.node(1).Slots, m.Orders.Policy.Readmit = nil, true }, "(no_relay n1) (readmit n1)"},
		"goes on":              {func(m *cutMesh) { m.relayed(2) }, round},
		"nothing new":          {func(m *cutMesh) { m.relayed(0); m.fromN1(2).Progress = 30 }, ""},
		"time for a try":       {func(m *cutMesh) { m.relayed(0); m.Now = m.Now.Add(time.Minute) }, "fence clone advance subscribe confirm hand_over verify release"},
		"n2's agent is gone":   {func(m *cutMesh) { m.relayed(0); m.hide(1); m.Self, m.Agents = "n3", []string{"n3"} }, "fence clone advance subscribe release"},
		"n2 is gone":           {func(m *cutMesh) { m.relayed(0); m.hide(2); m.Self = "n3" }, last},
		"keeps failing":        {func(m *cutMesh) { m.relayed(3) }, last},
		"paused meanwhile":     {func(m *cutMesh) { m.relayed(0); m.Orders.Paused = []string{""} }, last},
		"turned off meanwhile": {func(m *cutMesh) { m.relayed(0); m.Orders.Policy.HealLinks = false }, last},
		"n1 is lost":           {func(m *cutMesh) { m.relayed(3); m.Lives[0].State = planner.StateFailed }, ""},
		"n1 went back":         {func(m *cutMesh) { m.relayed(3); m.node(2).Bars = []topology.Bar{{Node: "n1"}} }, ""},
		"a link of n2 is being healed": {func(m *cutMesh) {
			m.relayed(0)
			m.node(2).Subscriptions[1].Takeover = topology.Takeover{Cause: topology.CauseDuplicateKey, From: 40}
		}, ""},
		"a link of n2 waits for an answer": {func(m *cutMesh) {
			m.relayed(0)
			sub := &m.node(2).Subscriptions[1]
			sub.Takeover, sub.Asked = topology.Takeover{Cause: topology.CauseDuplicateKey, From: 40}, 55
		}, round},
		"a clone is left": {func(m *cutMesh) {
			m.Flows, m.node(2).Slots = nil, append(m.node(2).Slots, topology.Slot{Kind: topology.SlotClone, To: "n3", Origin: "n1"})
		}, "remove"},
	} {
		m := newCutMesh()
		c.change(m)
		if m.decided() != c.want {
			t.Errorf("%s: %q, want %q", name, m.decided(), c.want)
		}
	}
}

// Only the agent of the third node reads all servers. The others learn from it how far their peer is.
func TestAgentsAtTheEndsOfARelay(t *testing.T) {
	t.Parallel()
	m := newCutMesh()
	m.hide(1)
	m.Self = "n3"
	if _, known := m.ProgressBeyondRelay("n1"); known {
		t.Error("without a relay a silent peer has a progress")
	}
	m.relayed(0)
	if progress, _ := m.ProgressBeyondRelay("n1"); progress["n2"] != 60 {
		t.Errorf("progress %v", progress)
	}
	m.Self = "n2"
	if !planner.Decide(m.World).Acts {
		t.Error("the agent of n2 does not act")
	}
}

func TestRouteIsBack(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		begin topology.CauseKind
		state topology.FlowState
		want  bool
	}{
		{topology.CauseNoRoute, topology.FlowFlowing, true},
		{topology.CauseNoRoute, topology.FlowFailing, false},
		{topology.CauseSlotLost, topology.FlowFlowing, false}, // a lost slot is relayed before the link is known to have stopped
		{"", topology.FlowFlowing, false},
	} {
		w := planner.World{Flows: topology.Flows{{Provider: "n1", Subscriber: "n3", State: c.state}}}
		p := planner.Plan{Relays: []planner.RelayedLink{{Provider: "n1", Lane: planner.Lane{Target: "n3"}, Begin: c.begin}}}
		if got := w.RouteIsBack(p); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
