package memory

import (
	"log/slog"
	"path/filepath"
	"testing"

	"healer/planner"
	"healer/topology"
)

// A crash that was dealt with is remembered after a restart of the agent.
func TestReplays(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "memory.json")
	open := func() *Memory {
		t.Helper()
		m, err := Open(path, slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	m := open()
	m.LearnCrash(planner.Crash{Node: "n1", Subscription: topology.Subscription{Name: "b", Replayed: 5}})
	m.Save()
	if got := open().Crashes(); got["n1 b"] != 5 {
		t.Errorf("after a restart: %v", got)
	}
}
