package quorum_test

import (
	"math/bits"
	"testing"

	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
)

// Whichever streams confirm a commit, a majority of the nodes has it, and a successor counts on exactly that.
func TestReceiversKeepTheMajority(t *testing.T) {
	for nodes := 2; nodes <= 7; nodes++ {
		obs, peers := mesh(nodes, ""), nodes-1
		names := quorum.WithReceivers(quorum.Confirmers(obs.Nodes[0], obs), obs.Nodes[0], obs)
		obs.Nodes[0].StandbyNames = names.String()
		if q := quorum.Of(obs.Nodes[0], obs); len(names.List) != 2*peers || q.Needed != nodes/2 || len(q.Members) != peers {
			t.Errorf("%s is read as %+v", names, q)
		}
		for streams := range uint(1) << (2 * peers) {
			if hosts := (streams | streams>>peers) & (1<<peers - 1); bits.OnesCount(streams) >= names.Needed && bits.OnesCount(hosts) < nodes/2 {
				t.Fatalf("with %s, the streams %b confirm", names, streams)
			}
		}
	}
}

func TestCommitsNeverWaitForReceiversThatAreGone(t *testing.T) {
	obs := mesh(5, "")
	lose(obs, 3)
	lose(obs, 4)
	n1 := obs.Nodes[0]
	if got := quorum.WithReceivers(quorum.Confirmers(n1, obs), n1, obs); got.Needed != 2 || len(got.List) != 4 {
		t.Errorf("with two subscriptions: %s", got)
	}
	n1.Receivers = map[string]uint32{term.ReceiverName("n2"): 77}
	if got := quorum.WithReceivers(quorum.Confirmers(n1, obs), n1, obs); got.Needed != 3 {
		t.Errorf("with a receiver too: %s", got)
	}
}
