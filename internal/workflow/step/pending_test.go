package step

import (
	"testing"

	"healer/internal/data/compare/rowsync"
	"healer/postgres/engine"
	"healer/topology"
)

func TestComparisonThatAMigrationHasCrossedIsRepeated(t *testing.T) {
	t.Parallel()
	crossed := rowsync.Table{Table: "a", Problem: "it was altered", Migrated: true}
	for want, tables := range map[topology.Class][]rowsync.Table{
		topology.Transient: {crossed},
		topology.Permanent: {crossed, {Table: "b", Problem: "it has no key"}},
	} {
		if bad, class := Differing(rowsync.Report{Result: rowsync.Incomplete, Tables: tables}); class != want {
			t.Errorf("%s: got %v, want %v", bad, class, want)
		}
	}
}

// While it is not known who reads from whom, a table could be compared without one of its nodes, and count as equal.
func TestNothingIsComparedWithUnknownLinks(t *testing.T) {
	t.Parallel()
	node := func(name string, providers ...string) topology.NodeState {
		n := topology.NodeState{Name: name, Reachable: true}
		for _, p := range providers {
			n.Subscriptions = append(n.Subscriptions, topology.Subscription{Name: "s", Provider: p, Enabled: true})
		}
		return n
	}
	for name, c := range map[string]struct {
		of    []string
		pairs int
		known bool
	}{
		"all known":        {[]string{"n1"}, 2, true},
		"one unknown":      {[]string{""}, 0, false},
		"one from outside": {[]string{"n1", ""}, 2, true},
		"none":             {nil, 1, true},
	} {
		obs := topology.Observation{Nodes: []topology.NodeState{node("n1", "n2"), node("n2", c.of...)}}
		var pairs []engine.Pair
		g, err := NewNodes(nil, Options{}, obs).Comparable([]string{"n1", "n2"})
		if err == nil {
			pairs = g.Links
		}
		if len(pairs) != c.pairs || (err == nil) != c.known {
			t.Errorf("%s: %d pairs, %v", name, len(pairs), err)
		}
	}
}
