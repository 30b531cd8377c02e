package quorum_test

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"testing"

	"healer/internal/rules/quorum"
	"healer/topology"
)

// mesh has nodes n1 and so on, with subscriptions named like n2_from_n1. n1 has the setting.
func mesh(nodes int, setting string) (obs topology.Observation) {
	for i := 1; i <= nodes; i++ {
		n := topology.NodeState{Name: fmt.Sprint("n", i), Reachable: true}
		for j := 1; j <= nodes; j++ {
			if peer := fmt.Sprint("n", j); j != i {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{Name: n.Name + "_from_" + peer, Provider: peer, Enabled: true})
				n.Slots = append(n.Slots, topology.Slot{Name: peer + "_from_" + n.Name, Kind: topology.SlotMesh, To: peer, Active: true})
			}
		}
		obs.Nodes = append(obs.Nodes, n)
	}
	obs.Nodes[0].StandbyNames = setting
	return obs
}

func lose(obs topology.Observation, i int) {
	obs.Nodes[i] = topology.NodeState{Name: obs.Nodes[i].Name}
}

// fence has a node stop reading from n1.
func fence(obs topology.Observation, i int) {
	obs.Nodes[i].Fences, obs.Nodes[i].Subscriptions[0].Enabled = []topology.Fence{{Origin: "n1"}}, false
}

const both = `ANY 1 ("n2_from_n1", "n3_from_n1")`

func TestWhatASettingPromises(t *testing.T) {
	for setting, want := range map[string]string{
		"":                                      "{0 []}",
		both:                                    "{1 [n2 n3]}",
		"any 2(N2_FROM_N1,n3_from_n1)":          "{2 [n2 n3]}",
		" FIRST 1 ( n2_from_n1 , n3_from_n1 ) ": "{1 [n2 n3]}",
		"2 (*)":                                 "{2 [n2 n3]}",
		"n3_from_n1":                            "{1 [n3]}",
		"standby":                               "{0 []}",
		"ANY 1 (n2_from_n1, standby)":           "{0 []}",
		`ANY 2 (n2_from_n1, "a, ""b", n3_from_n1)`: "{1 [n2 n3]}",
	} {
		obs := mesh(3, setting)
		q := quorum.Of(obs.Nodes[0], obs)
		if got := fmt.Sprintf("{%d %v}", q.Needed, q.Members); got != want {
			t.Errorf("%s: got %s, want %s", setting, got, want)
		}
	}
}

func TestNamesSurviveTheirText(t *testing.T) {
	want := quorum.Names{Needed: 2, List: []string{`a "b", c`, "any", "(1)"}}
	if got := quorum.Parse(want.String()); got.Needed != 2 || !slices.Equal(got.List, want.List) {
		t.Errorf("%s is read as %+v", want, got)
	}
}

func TestWantedSetting(t *testing.T) {
	const renamed = `ANY 1 ("n2_from_n1", "east")`
	for name, c := range map[string]struct {
		nodes     int
		has, want string
		change    func(topology.Observation)
	}{
		"three nodes":       {3, "", both, func(topology.Observation) {}},
		"five nodes":        {5, both, `ANY 2 ("n2_from_n1", "n3_from_n1", "n4_from_n1", "n5_from_n1")`, func(topology.Observation) {}},
		"a name of its own": {3, both, renamed, func(o topology.Observation) { o.Nodes[2].Subscriptions[0].Application = "east" }},
		"a lost node stays": {3, renamed, renamed, func(o topology.Observation) { lose(o, 2) }},
		"a dropped one goes": {3, both, `ANY 1 ("n2_from_n1")`, func(o topology.Observation) {
			o.Nodes[0].Slots, o.Nodes[0].Subscriptions = o.Nodes[0].Slots[:1], o.Nodes[0].Subscriptions[:1]
		}},
		"one that is filled waits": {4, both, both, func(o topology.Observation) {
			o.Nodes[0].Bars = []topology.Bar{{Node: "n4", Reason: topology.BarRebuild}}
		}},
	} {
		obs := mesh(c.nodes, c.has)
		c.change(obs)
		if got := quorum.Wanted(obs.Nodes[0], obs).String(); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// For each set of peers that may have confirmed a commit, and each set of fenced survivors: a successor goes on exactly if the two
// have to meet.
func TestSuccessorWaitsExactlyWhileACommitMayBeUnread(t *testing.T) {
	for nodes := 2; nodes <= 6; nodes++ {
		for needed := 1; needed < nodes; needed++ {
			for fenced := range uint(1) << (nodes - 1) {
				obs := mesh(nodes, fmt.Sprintf("ANY %d (*)", needed))
				last := quorum.Of(obs.Nodes[0], obs)
				lose(obs, 0)
				for i := 1; i < nodes; i++ {
					if fenced>>(i-1)&1 == 1 {
						fence(obs, i)
					} else if i%2 == 0 {
						lose(obs, i)
					}
				}
				missed := false
				for confirmed := range uint(1) << (nodes - 1) {
					missed = missed || bits.OnesCount(confirmed) == needed && confirmed&fenced == 0
				}
				if why := quorum.Awaited(last, "n1", obs).Why; (why != "") != missed || quorum.Kept(last, "n1", obs) == missed {
					t.Errorf("%d of %d nodes confirm, %b are fenced: %q", needed, nodes, fenced, why)
				}
			}
		}
	}
}

func TestSurvivorsSettingIsAssumedOfTheLostNode(t *testing.T) {
	obs := mesh(3, "")
	obs.Nodes[2].StandbyNames = "ANY 1 (n1_from_n3, n2_from_n3)"
	lose(obs, 0)
	lose(obs, 1)
	fence(obs, 2)
	if why := quorum.Awaited(topology.Quorum{}, "n1", obs).Why; !strings.Contains(why, "may exist only on n2") {
		t.Errorf("it waits for %q", why)
	}
	if quorum.Kept(topology.Quorum{}, "n1", obs) {
		t.Error("an assumption is no promise")
	}
}

// loseUnseen loses a node that the agent has never read, so that its slots seem to be a stranger's.
func loseUnseen(obs topology.Observation, i int) {
	lose(obs, i)
	for _, n := range obs.Nodes {
		for j, slot := range n.Slots {
			if slot.To == obs.Nodes[i].Name {
				n.Slots[j] = topology.Slot{Name: slot.Name, Kind: topology.SlotForeign}
			}
		}
	}
}

func TestAgentWithoutMemoryKeepsTheMajority(t *testing.T) {
	obs := mesh(5, "")
	loseUnseen(obs, 3)
	loseUnseen(obs, 4)
	obs.Nodes[0].Subscriptions[3].Provider = ""
	if got, want := quorum.Confirmers(obs.Nodes[0], obs).String(), `ANY 2 ("n2_from_n1", "n3_from_n1")`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAgentWithoutMemoryWaitsForAStore(t *testing.T) {
	for _, setting := range []string{"ANY 1 (n1_from_n3, n2_from_n3)", "ANY 1 (n2_from_n3)"} {
		obs := mesh(3, "")
		obs.Nodes[2].StandbyNames = setting
		loseUnseen(obs, 0)
		fence(obs, 1)
		fence(obs, 2)
		obs.Nodes[2].Subscriptions[0].Stores = []string{"lost"}
		if why := quorum.Awaited(topology.Quorum{}, "n1", quorum.AllWidened(obs)).Why; !strings.Contains(why, "the agent of n3 must apply the commits that it has stored") {
			t.Errorf("with %s it waits for %q", setting, why)
		}
	}
}

func TestLacking(t *testing.T) {
	stopped := topology.Flows{{Provider: "n1", Subscriber: "n2", State: topology.FlowFailing}}
	for name, c := range map[string]struct {
		change func(n2 *topology.NodeState)
		flows  topology.Flows
		want   string
	}{
		"one is enough": {func(*topology.NodeState) {}, nil, ""},
		"stopped":       {func(*topology.NodeState) {}, stopped, "its commits need confirmation from 1 of n2, n3, but replication to n2 has stopped and n3 is down"},
		"disabled":      {func(n *topology.NodeState) { n.Subscriptions[0].Enabled = false }, nil, "the subscription of n2 is disabled"},
		"taken over": {func(n *topology.NodeState) {
			n.Subscriptions[0].Enabled, n.Subscriptions[0].Takeover.Cause = false, topology.CauseDuplicateKey
		}, nil, ""},
		"only the agent cannot reach it": {func(n *topology.NodeState) { *n = topology.NodeState{Name: "n2"} }, nil, ""},
	} {
		obs := mesh(3, both)
		lose(obs, 2)
		c.change(&obs.Nodes[1])
		if got := quorum.Lacking(obs.Nodes[0], obs, c.flows, []string{"n3"}); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// Commits from before a list was set, or from the time of a waiver, have waited for nobody.
func TestEarlierCommitsCountOnceAMemberHasThem(t *testing.T) {
	alive := mesh(3, both)
	alive.Nodes[0].Flushed = 100
	kept := func(q topology.Quorum, progress topology.LSN) bool {
		obs := mesh(3, "")
		lose(obs, 0)
		fence(obs, 1)
		fence(obs, 2)
		obs.Nodes[2].Subscriptions[0].Progress = progress
		return quorum.Kept(q, "n1", obs)
	}
	q := quorum.Remember(topology.Quorum{}, alive.Nodes[0], alive)
	if kept(q, 99) || !kept(q, 100) {
		t.Errorf("a new list: %+v", q)
	}
	alive.Nodes[0].Flushed, alive.Nodes[0].Slots[0].Confirmed = 200, 100
	q = quorum.Remember(q, alive.Nodes[0], alive)
	if !kept(q, 0) {
		t.Errorf("n2 has confirmed all earlier commits: %+v", q)
	}
	q.MissedTables = true
	if kept(q, 200) {
		t.Error("members that miss a table have every commit")
	}
	q.MissedTables, q.Waived = false, true
	if kept(q, 200) {
		t.Error("a waived quorum keeps its promise")
	}
	q = quorum.Remember(q, alive.Nodes[0], alive)
	if kept(q, 199) || !kept(q, 200) {
		t.Errorf("after a waiver: %+v", q)
	}
}
