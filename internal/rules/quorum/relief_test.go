package quorum_test

import (
	"testing"

	"healer/internal/rules/quorum"
	"healer/topology"
)

// n3 has applied the WAL of n1 up to 50, and its agent may have stored it up to 90.
func TestRelief(t *testing.T) {
	const lacking = "n3 has confirmed commits of n1 that have not reached n2"
	const onlyN2 = `ANY 1 ("n2_from_n1")`
	for name, c := range map[string]struct {
		setting         string
		store           bool
		applied, stored topology.LSN // of n2
		want            string
	}{
		"it is still listed":          {both, false, 90, 90, "n3 still confirms the commits of n1"},
		"n2 has applied as much":      {onlyN2, false, 50, 0, ""},
		"n2 has applied less":         {onlyN2, false, 49, 0, lacking},
		"its store may have more":     {onlyN2, true, 50, 89, lacking},
		"the agent of n2 has it all":  {onlyN2, true, 10, 90, ""},
		"a waiver has emptied a list": {"", true, 50, 0, lacking},
	} {
		obs := mesh(3, c.setting)
		obs.Nodes[0].Flushed = 50
		obs.Nodes[1].Subscriptions[0].Progress = c.applied
		obs.Nodes[2].Subscriptions[0].Progress = 50
		if c.store {
			obs.Nodes[2].Subscriptions[0].Stores = []string{"mark"}
		}
		stored := quorum.Stored{"n1": {"healer_receiver_n2": c.stored}}
		relief := quorum.Relief{Node: "n3"}
		if relief.Pending(obs, stored) == "" {
			t.Errorf("%s: one observation is enough", name)
		}
		for _, flushed := range []topology.LSN{90, 200} { // what n1 writes later does not count
			obs.Nodes[0].Flushed = flushed
			if got := relief.Pending(obs, stored); got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		}
	}
}

// Receivers wait at a transaction that their nodes may be unable to apply, so none reaches the end of the WAL.
func TestReliefWhileAllReceiversWait(t *testing.T) {
	obs := mesh(3, `ANY 1 ("n2_from_n1")`)
	obs.Nodes[0].Flushed = 90
	obs.Nodes[1].Subscriptions[0].Progress = 50
	sub := &obs.Nodes[2].Subscriptions[0]
	sub.Progress = 50
	sub.Stores = []string{"mark"}
	stored := quorum.Stored{"n1": {"healer_receiver_n2": 50, "healer_receiver_n3": 50}}
	relieved := func(r *quorum.Relief) bool {
		r.Pending(obs, stored)
		return r.Pending(obs, stored) == ""
	}

	if !relieved(&quorum.Relief{Node: "n3", Trial: true}) {
		t.Error("the trial fails")
	}
	relief := &quorum.Relief{Node: "n3"}
	if relieved(relief) {
		t.Error("the store is taken for applied while it has its mark")
	}
	sub.Stores = nil
	if !relieved(relief) {
		t.Error("the wait goes on although the store is applied")
	}
}
