package api_test

import (
	"slices"
	"strings"
	"testing"

	"healer/api"
	"healer/topology"
)

func TestNoMajorityIsCritical(t *testing.T) {
	t.Parallel()
	up := api.Node{Life: api.LifeUp, Reachable: true, AgentAlive: true}
	silent, failed := api.Node{Life: api.LifeSuspected}, api.Node{Life: api.LifeFailed}
	crashed := api.Node{Life: api.LifeFailed, AgentAlive: true}
	starting, unwatched := api.Node{Life: api.LifeUp, Reachable: true}, api.Node{Life: api.LifeUp, Reachable: true, Unwatched: true}
	for name, c := range map[string]struct {
		nodes     []api.Node
		witnesses []api.Witness
		want      api.State
	}{
		"one host of three":           {[]api.Node{up, up, failed}, nil, api.Degraded},
		"two hosts of three":          {[]api.Node{up, silent, failed}, nil, api.Critical},
		"two servers of three":        {[]api.Node{up, crashed, crashed}, nil, api.Critical},
		"two agents of three":         {[]api.Node{up, unwatched, unwatched}, nil, api.Critical},
		"agents that have yet to run": {[]api.Node{up, starting, starting}, nil, api.Degraded},
		"a server and another agent":  {[]api.Node{up, crashed, unwatched}, nil, api.Degraded},
		"two hosts of four":           {[]api.Node{up, up, failed, silent}, nil, api.Critical},
		"two hosts of five":           {[]api.Node{up, up, up, failed, failed}, nil, api.Degraded},
		"one host of two":             {[]api.Node{up, silent}, nil, api.Critical},
		"one of two, by quorum half":  {[]api.Node{up, failed}, nil, api.Degraded},
		"one of two with a witness":   {[]api.Node{up, silent}, []api.Witness{{Name: "w", AgentAlive: true}}, api.Degraded},
		"one of two and the witness":  {[]api.Node{up, failed}, []api.Witness{{Name: "w"}}, api.Critical},
	} {
		s := healthy()
		s.Nodes, s.Witnesses = c.nodes, c.witnesses
		for i := range s.Nodes {
			s.Nodes[i].Name = string(rune('a' + i))
		}
		if first := api.Explain(s)[0]; first.State != c.want || (first.Cause == "no_majority") != (c.want == api.Critical) {
			t.Errorf("%s: %+v, want %s", name, first, c.want)
		}
	}
}

func TestALostNodeIsOneCause(t *testing.T) {
	t.Parallel()
	s := healthy()
	s.Nodes[2] = api.Node{Name: "n3", Life: api.LifeFailed}
	s.Nodes[0].Subscriptions[1].Fenced = true
	s.Progress = []api.Progress{{Origin: "n3", Node: "n2", Missing: 99}}
	s.Current = &api.Recovery{ID: "r1", Kind: "recovery", Node: "n3"}
	s.Verification = &api.Verification{Node: "n1", Obstacle: "not all nodes can be read"}
	reasons := api.Explain(s)
	if len(reasons) != 5 || slices.ContainsFunc(reasons, func(r api.Reason) bool { return r.Cause != reasons[0].Cause }) ||
		!slices.ContainsFunc(reasons, func(r api.Reason) bool { return r.Remedy != "" }) {
		t.Errorf("%+v", reasons)
	}
}

func TestANameMakesNoLineOfItsOwn(t *testing.T) {
	t.Parallel()
	s := healthy()
	s.Nodes[0].Findings = []topology.Finding{{Code: "table_unpublished", Detail: "public.a\nb is not published", Remedy: "SELECT '\"\n\"';\nDROP TABLE \"a\nb\""}}
	got := api.Explain(s)[0]
	if !strings.Contains(got.Text, `public.a\nb`) || got.Remedy != "SELECT '\"\n\"';\n"+`DROP TABLE U&"a\000Ab"` {
		t.Errorf("%q, %q", got.Text, got.Remedy)
	}
}
