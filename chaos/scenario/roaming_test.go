package scenario

import (
	"slices"
	"strings"
	"testing"
	"time"

	"healer/chaos/fault"
)

// TestRoamingDraws: each scenario is a valid file with a late link, a frozen agent, and two nodes that die ahead of a peer and return.
func TestRoamingDraws(t *testing.T) {
	for seed := range uint64(60) {
		commit := []string{localCommit, quorumCommit}[seed/30]
		d := Drawing{MinNodes: 3, MaxNodes: 5, Majors: []int{0}, Roaming: true, Commit: commit}
		file, _ := d.Draw(seed).Marshal()
		s, err := Parse(file)
		if err != nil || s.Commit != commit || !s.Roaming {
			t.Fatalf("%v:\n%s", err, file)
		}
		losses := 0
		for _, e := range s.Schedule {
			killed := e.Kind == fault.NodeKill || e.Kind == fault.ServerKill
			ahead := slices.ContainsFunc(s.Schedule, func(cut Event) bool {
				during := cut.After == e.After && cut.At < e.At && e.At < cut.At+cut.For
				return during && cut.Kind == fault.LinkCut && cut.Node == e.Node && cut.Peer != ""
			})
			if killed && ahead && e.For > 0 {
				losses++
			}
		}
		late := slices.ContainsFunc(s.Schedule, func(e Event) bool { return e.Delay > time.Second })
		frozen := slices.ContainsFunc(s.Schedule, func(e Event) bool { return e.Kind == fault.AgentFreeze })
		route := slices.ContainsFunc(s.Schedule, func(e Event) bool { return e.Link == fault.SQL && e.For == 20*time.Second })
		if !late || !frozen || route != (seed%4 < 2) || losses != 2 {
			t.Errorf("a late link: %t; a frozen agent: %t; a lost route: %t; %d uneven losses:\n%s", late, frozen, route, losses, file)
		}
	}
}

func TestReleasesSurroundTheFaults(t *testing.T) {
	d := Drawing{MinNodes: 3, MaxNodes: 5, Majors: []int{0}, Roaming: true, Deploys: true, Commit: quorumCommit}
	for seed := range uint64(60) {
		file, _ := d.Draw(seed).Marshal()
		s, err := Parse(file)
		if err != nil {
			t.Fatalf("%v:\n%s", err, file)
		}
		timed := slices.DeleteFunc(s.Schedule, func(e Event) bool { return e.After != "" })
		if len(timed) < 5 || timed[0].Kind != fault.Deploy || timed[len(timed)-1].Kind != fault.Deploy {
			t.Errorf("want faults between four releases:\n%s", file)
		}
	}
}

func TestRoamingMistakes(t *testing.T) {
	for keys, want := range map[string]string{
		"commit: quorum":                             "roaming: it needs ddl_triggers",
		"ddl_triggers: true\nprimary: true":          "leave out primary",
		"ddl_triggers: true\nverify: true":           "leave out verify",
		"ddl_triggers: true\nworkload: {clients: 2}": "leave out workload",
	} {
		_, err := Parse([]byte("name: x\nroaming: true\nschedule: [{fault: node_kill, node: n1}]\n" + keys + "\n"))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", keys, err, want)
		}
	}
}
