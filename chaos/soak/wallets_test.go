package soak

import (
	"slices"
	"testing"
	"time"

	"healer/api"
	"healer/chaos/history"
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
