package agent

import (
	"log/slog"
	"path/filepath"
	"testing"

	"healer/topology"
)

// A crash counts until the node was marked for it, also after a restart of the agent.
func TestReplays(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "memory.json")
	open := func() *memory {
		t.Helper()
		m, err := openMemory(path, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	m := open()
	n := topology.NodeState{Name: "n1", Subscriptions: []topology.Subscription{{Name: "a", Provider: "n2"}, {Name: "b", Provider: "n3", Replayed: 5}, {Name: "c", Replayed: 7}}}
	if !m.crashed("n1", n.Subscriptions[1]) {
		t.Error("a crash is not seen")
	}
	m.learnCrash("n1", n.Subscriptions[1])
	m.save()
	if m = open(); m.crashed("n1", n.Subscriptions[1]) {
		t.Error("a crash that was dealt with counts after a restart")
	}
	n.Subscriptions[1].Replayed = 6
	if !m.crashed("n1", n.Subscriptions[1]) {
		t.Error("the next crash is not seen")
	}
}
