package scenario

import (
	"slices"
	"strings"
	"testing"

	"healer/chaos/fault"
)

// TestPrimaryDraws: twenty seeds have every plot with both values of writers, and every second one a partition.
func TestPrimaryDraws(t *testing.T) {
	d := Drawing{MinNodes: 3, MaxNodes: 3, Majors: []int{0}, Primary: true}
	seen := map[string]bool{}
	for seed := uint64(1); seed <= 20; seed++ {
		s := d.Draw(seed)
		seen[s.Writers+": "+s.About] = true
		parted := slices.ContainsFunc(s.Schedule, func(e Event) bool { return e.Kind == fault.LinkCut && e.Link != fault.Replication })
		if parted != (seed%2 == 1) {
			t.Errorf("seed %d has a partition: %t", seed, parted)
		}
	}
	if len(seen) != 20 {
		t.Errorf("only these were drawn: %v", seen)
	}
}

func TestPrimaryMistakes(t *testing.T) {
	for file, want := range map[string]string{
		"schedule: [{fault: haproxy_reload}]":                                              "add primary: true",
		`schedule: [{fault: node_kill, node: "@primary"}]`:                                 "add primary: true",
		"writers: primary\nschedule: [{fault: node_kill, node: n1}]":                       `writers "primary"`,
		"primary: true\nwriters: some\nschedule: [{fault: haproxy_reload}]":                `writers "some"`,
		"primary: true\nworkload: {clients: 2}\nschedule: [{fault: haproxy_reload}]":       "leave out",
		"primary: true\nschedule: [{fault: switchover, node: \"@next\", peer: \"@next\"}]": "name another role",
	} {
		if _, err := Parse([]byte("name: x\n" + file + "\n")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", file, err, want)
		}
	}
}
