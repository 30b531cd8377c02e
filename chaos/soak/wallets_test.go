package soak

import (
	"slices"
	"testing"
	"time"

	"healer/api"
	"healer/chaos/history"
	"healer/events"
)

func TestStatusesOfWallets(t *testing.T) {
	for name, c := range map[string]struct {
		refusal, lost    string
		rests, undecided bool
	}{
		"stays lost":       {lost: "n2", rests: true},
		"should be back":   {},
		"undecided rows":   {lost: "n2", refusal: "rows_undecided", undecided: true},
		"another question": {lost: "n2", refusal: "duplicate_undecided"},
	} {
		s := api.Status{At: time.Now(), NATS: api.NATS{Connected: true, StreamReady: true}, Nodes: []api.Node{
			{Name: "n1", Life: api.LifeUp, Reachable: true, AgentAlive: true},
			{Name: "n2", Life: api.LifeFailed},
			{Name: "n3", Life: api.LifeUp, Reachable: true, AgentAlive: true},
		}}
		if c.refusal != "" {
			s.Refusals = []api.Refusal{{Subject: "n2", Reason: c.refusal}}
		}
		rests, undecided := onlyMisses(s, []string{c.lost}), reportsUndecided(s, nil)
		if rests != c.rests || undecided != c.undecided {
			t.Errorf("%s: rests %t, undecided %t: %+v", name, rests, undecided, api.Explain(s))
		}
	}
}

func TestExposed(t *testing.T) {
	got := exposed([]history.FaultRecord{
		{Kind: "link_cut", Target: "n1>n2"},
		{Kind: "node_kill", Target: "n1", Lost: []string{"n1"}},
		{Kind: "slot_drop", Target: "n2>n3"},
	})
	if !slices.Equal(got, []string{"n1", "n3"}) {
		t.Errorf("%v, want n1 and n3", got)
	}
}

func TestMayBeTorn(t *testing.T) {
	event := func(second int64, kind events.Kind, node, data string) events.Event {
		return events.Event{Type: "healer.v1." + string(kind), Subject: node, Time: time.Unix(second, 0), Data: []byte(data)}
	}
	excused := mayBeTorn([]history.FaultRecord{
		{Kind: "deploy", Target: "n1"},
		{Kind: "node_kill", Target: "n1", Lost: []string{"n1"}},
		{Kind: "slot_drop", Target: "n3>n2"},
	}, []events.Event{
		event(10, events.RecoveryStarted, "n1", `{"plan": "recovery"}`),
		event(20, events.NodeRejoined, "n1", `{}`),
		event(30, events.RecoveryStarted, "n1", `{"plan": "readmit"}`),
		event(40, events.NodeRejoined, "n3", `{}`),
		event(50, events.NodeRejoined, "n1", `{}`),
	})
	for second, want := range map[int64]bool{15: false, 25: false, 35: true, 45: true, 55: false} {
		at := time.Unix(second, 0)
		if excused("n2", at) != want || !excused("n1", at) {
			t.Errorf("at %d: n1 excused %t, n2 %t", second, excused("n1", at), excused("n2", at))
		}
	}
}
