package term_test

import (
	"testing"

	"healer/internal/rules/term"
	"healer/postgres/mark"
	"healer/topology"
)

func owed(t *testing.T, rows string) topology.Owed {
	t.Helper()
	o, ok := mark.ParseOwed("a:b", mark.OwedRowsOf("a:b", "n3", "n3")+rows)
	if !ok {
		t.Fatalf("%q makes no mark", rows)
	}
	return o
}

func TestMarksAreReadBack(t *testing.T) {
	deposed, behind := term.Deposed{From: 0x10, End: 1 << 40}, term.Behind{From: 0x10, Predecessor: "n1", End: 0x20, Successor: "n2", Start: 0x30}
	if got, ok := term.ParseDeposed(owed(t, deposed.Rows())); !ok || got != deposed {
		t.Errorf("%+v is read as %+v", deposed, got)
	}
	if got, ok := term.ParseBehind(owed(t, behind.Rows())); !ok || got != behind {
		t.Errorf("%+v is read as %+v", behind, got)
	}
	for _, rows := range []string{"@0/10", "~0/10", "!0/10", "!x,0/1", "^0/10,n1,0/20,n2", "^0/10,n1,x,n2,0/30"} {
		obs := topology.Observation{Nodes: []topology.NodeState{{Owed: []topology.Owed{owed(t, rows)}}}}
		if term.Unverified(obs, "n3") {
			t.Errorf("%q counts as the mark of a term", rows)
		}
	}
}

func TestTailMarksBelongToOneDatabase(t *testing.T) {
	name := term.TailsOf("a:b", "n1") + "10:20:saved"
	if node, ok := term.ParseTail("a:b", name); !ok || node != "n1" {
		t.Errorf("the mark is about %q", node)
	}
	if node, ok := term.ParseTail("a", name); ok {
		t.Errorf("another database has it, about %q", node)
	}
}

func TestRecord(t *testing.T) {
	const name = "healer:term:a:b:n2:17"
	want := term.Record{Number: 17, Node: "n2"}
	if got, ok := term.ParseRecord("a:b", name); !ok || got != want || want.Name("a:b") != name {
		t.Errorf("%+v, %t; named %s", got, ok, want.Name("a:b"))
	}
	if got, ok := term.ParseRecord("a", name); ok {
		t.Errorf("the record of another database is read as %+v", got)
	}
}

func TestHasTail(t *testing.T) {
	for name, c := range map[string]struct {
		change func(successor *topology.NodeState)
		end    topology.LSN
		has    bool
	}{
		"the successor has served":       {func(*topology.NodeState) {}, 50, true},
		"it has not served":              {func(s *topology.NodeState) { s.Terms = nil }, 0, false},
		"the old primary has gone on":    {func(s *topology.NodeState) { s.Terms = append(s.Terms, "healer:term:app:n1:2") }, 0, false},
		"the node was read":              {func(s *topology.NodeState) { s.Owed = s.Owed[:1] }, 0, false},
		"the primary has handed over":    {func(s *topology.NodeState) { s.Owed = s.Owed[1:] }, 0, false},
		"a part has spread":              {func(s *topology.NodeState) { s.Subscriptions[0].Progress = 60 }, 60, true},
		"a replay of all of it is begun": {func(s *topology.NodeState) { s.Gaps = []topology.GapMark{{Origin: "n1", To: 70}} }, 70, false},
	} {
		nodes := []topology.NodeState{
			{Name: "n2", Database: "app", Terms: []string{"healer:term:app:n1:1"}, Subscriptions: []topology.Subscription{{Provider: "n1", Progress: 70}}},
			{
				Name: "n3", Database: "app", Terms: []string{"healer:term:app:n3:2"}, Subscriptions: []topology.Subscription{{Provider: "n1", Progress: 50}},
				Owed: []topology.Owed{{Node: "n1", Rows: term.Deposed{End: 50}.Rows()}, {Node: "n2", Rows: term.Behind{Predecessor: "n1"}.Rows()}},
			},
		}
		c.change(&nodes[1])
		if end, has := term.HasTail(nodes, nodes[0], "n1"); end != c.end || has != c.has {
			t.Errorf("%s: the term ends at %d (%t), want %d (%t)", name, end, has, c.end, c.has)
		}
	}
}
