package quorum_test

import (
	"slices"
	"testing"

	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/topology"
)

func TestNodesThatMustNotConfirmAreLeftOut(t *testing.T) {
	deposed := topology.Owed{Node: "n2", Rows: term.Deposed{}.Rows()}
	behind := topology.Owed{Node: "n3", Rows: term.Behind{Predecessor: "n2", Successor: "n1"}.Rows()}
	fenced := []topology.Fence{{Origin: "n2"}}
	for name, c := range map[string]struct {
		marks  []topology.Owed
		fences []topology.Fence
		want   string
		lacks  bool
	}{
		"lost, but never the primary": {nil, fenced, both, false},
		"deposed":                     {[]topology.Owed{deposed}, fenced, `ANY 1 ("n3_from_n1")`, false},
		"its tail is undone":          {[]topology.Owed{deposed}, nil, both, false},
		"behind":                      {[]topology.Owed{behind}, nil, `ANY 1 ("n2_from_n1")`, false},
		"none is left":                {[]topology.Owed{deposed, behind}, fenced, `ANY 1 ("healer: no node may confirm")`, true},
	} {
		obs := mesh(3, both)
		n1 := &obs.Nodes[0]
		n1.Owed, n1.Fences = c.marks, c.fences
		n1.StandbyNames = quorum.Confirmers(*n1, obs).String()
		if why := quorum.LackingConfirmers(*n1, obs, nil, nil); n1.StandbyNames != c.want || (why != "") != c.lacks {
			t.Errorf("%s: the list is %s, want %s; commits wait because %q", name, n1.StandbyNames, c.want, why)
		}
		if q := quorum.Of(quorum.Widened(*n1, obs), obs); q.Needed != 1 || !slices.Equal(q.Members, []string{"n2", "n3"}) {
			t.Errorf("%s: a successor supposes %+v", name, q)
		}
	}
}
