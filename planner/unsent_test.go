package planner_test

import (
	"strings"
	"testing"
	"time"

	"healer/planner"
	"healer/topology"
)

// Unsent is never negative and never less than what the lost node had written past the survivors'
// positions. If one of the two is unknown, so is the result, with the reason.
func TestUnsent(t *testing.T) {
	t.Parallel()
	reader := func(name string, progress topology.LSN) topology.NodeState {
		return topology.NodeState{Name: name, Reachable: true, Subscriptions: []topology.Subscription{{Provider: "n1", Progress: progress}}}
	}
	silent := reader("n3", 0x90)
	silent.Reachable = false
	standby := reader("n3", 0x90)
	standby.InRecovery = true
	id := topology.Identity{SystemID: 7, Timeline: 1}
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	known := topology.Memory{Identity: id, End: topology.LogEnd{Identity: id, Flushed: 0x100, At: at}}
	confirmed := func(at map[string]topology.LSN) topology.Memory {
		m := known
		m.Confirmed = at
		return m
	}
	another := known
	another.End.Identity.SystemID = 8
	for name, c := range map[string]struct {
		nodes  []topology.NodeState
		lost   []string
		memory topology.Memory
		bytes  int64
		why    string
	}{
		"against the most that a survivor has":     {nodes: []topology.NodeState{reader("n2", 0x40), reader("n3", 0x60)}, memory: known, bytes: 0xA0},
		"what a survivor confirmed counts":         {nodes: []topology.NodeState{reader("n2", 0x40)}, memory: confirmed(map[string]topology.LSN{"n2": 0xF0}), bytes: 0x10},
		"what one that is lost too has does not":   {nodes: []topology.NodeState{reader("n2", 0x40), reader("n3", 0x90)}, lost: []string{"n3"}, memory: confirmed(map[string]topology.LSN{"n3": 0xF0}), bytes: 0xC0},
		"nor what one has that cannot be read":     {nodes: []topology.NodeState{reader("n2", 0x40), silent}, memory: known, bytes: 0xC0},
		"nor a standby":                            {nodes: []topology.NodeState{reader("n2", 0x40), standby}, memory: known, bytes: 0xC0},
		"never negative":                           {nodes: []topology.NodeState{reader("n2", 0x110)}, memory: known},
		"the end was never reported":               {nodes: []topology.NodeState{reader("n2", 0x40)}, why: "the last WAL position of n1"},
		"nobody has received anything":             {nodes: []topology.NodeState{reader("n2", 0)}, memory: known, why: "received any transaction from n1"},
		"nobody reads from it":                     {nodes: []topology.NodeState{{Name: "n2", Reachable: true}}, memory: known, why: "received any transaction from n1"},
		"the end is that of another server's log":  {nodes: []topology.NodeState{reader("n2", 0x40)}, memory: another, why: "a different server (system identifier 8)"},
		"that nobody read who it was is no reason": {nodes: []topology.NodeState{reader("n2", 0x40)}, memory: topology.Memory{End: known.End}, bytes: 0xC0},
	} {
		nodes := append([]topology.NodeState{{Name: "n1"}}, c.nodes...)
		got := planner.Unsent("n1", append(c.lost, "n1"), topology.Observation{Nodes: nodes}, c.memory)
		switch {
		case c.why != "":
			if got.UnsentBytes != nil || !strings.Contains(got.UnsentUnknown, c.why) || !strings.Contains(got.UnsentText("n1"), "is not known: ") {
				t.Errorf("%s: %+v", name, got)
			}
		case got.UnsentBytes == nil || *got.UnsentBytes != c.bytes || got.UnsentUnknown != "" || !got.UnsentAsOf.Equal(at):
			t.Errorf("%s: %s, want %d bytes", name, got.UnsentText("n1"), c.bytes)
		}
	}
}
