package nodes

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"healer/api"
	"healer/internal/command/cli"
	"healer/internal/workflow/member"
	"healer/topology"
)

// listing is the result of `healer node list`.
type listing struct {
	Cluster string   `json:"cluster"`
	Nodes   []listed `json:"nodes"`
}

// listed is one node.
type listed struct {
	Name string `json:"name"`
	// Lives has the node's state according to each agent that answers.
	Lives     map[string]string `json:"lives"`
	Reachable bool              `json:"reachable"`
	Problem   string            `json:"problem,omitempty"`
	Version   int               `json:"version,omitempty"`
	Identity  topology.Identity `json:"identity"`
	// FencedOff are the nodes that do not read from this one until it is taken back, Gaps those
	// with an unverified recovery of it.
	FencedOff []string `json:"fenced_off_on"`
	Gaps      []string `json:"gap_open_on"`
	// Barred is why it will not be taken back as it is.
	Barred string `json:"barred,omitempty"`
}

func (m *observed) list() listing {
	out := listing{Cluster: m.Config.Cluster}
	for _, n := range m.seen.Nodes {
		l := listed{
			Name: n.Name, Lives: map[string]string{}, Reachable: n.Reachable, Version: n.Version, Identity: n.Identity,
			FencedOff: []string{}, Gaps: []string{},
		}
		if !n.Reachable {
			l.Problem = member.LastLine(n.Problem).Error()
		}
		for agent, s := range m.agents {
			if i := slices.IndexFunc(s.Nodes, func(a api.Node) bool { return a.Name == n.Name }); i >= 0 {
				l.Lives[agent] = s.Nodes[i].Life
			}
		}
		for _, o := range m.others(n.Name) {
			if _, ok := o.FenceOf(n.Name); ok {
				l.FencedOff = append(l.FencedOff, o.Name)
			}
			if _, ok := o.GapOf(n.Name); ok {
				l.Gaps = append(l.Gaps, o.Name)
			}
			if b, ok := o.BarOf(n.Name); ok {
				l.Barred = b.Reason
			}
		}
		out.Nodes = append(out.Nodes, l)
	}
	return out
}

// life is the state on which the agents agree, or else all their answers.
func (l listed) life() string {
	words := slices.Compact(slices.Sorted(maps.Values(l.Lives)))
	if len(words) == 0 {
		return "no agent answers"
	}
	return strings.Join(words, "/")
}

func (l listing) write(w io.Writer) {
	var t cli.Table
	t.Row("NODE", "LIFE", "SERVER", "SYSTEM ID", "TIMELINE", "FENCED OFF ON", "BARRED")
	for _, n := range l.Nodes {
		server, id, timeline := "unreachable", "-", "-"
		if n.Reachable {
			server, id, timeline = fmt.Sprintf("PostgreSQL %d.%d", n.Version/10000, n.Version%10000), fmt.Sprint(n.Identity.SystemID), fmt.Sprint(n.Identity.Timeline)
		}
		t.Row(n.Name, n.life(), server, id, timeline, dash(strings.Join(n.FencedOff, ",")), dash(n.Barred))
	}
	fmt.Fprint(w, &t)
}

func dash(s string) string {
	return cmp.Or(s, "-")
}
