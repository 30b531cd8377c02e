package scenario

import (
	"fmt"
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

// TestQuorumDraws: 28 seeds have every plot with both values of writers, and each is a valid file.
func TestQuorumDraws(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		d := Drawing{MinNodes: nodes, MaxNodes: nodes, Majors: []int{0}, Primary: true, Commit: quorumCommit}
		seen, forGood := map[string]bool{}, 0
		for seed := range uint64(28) {
			file, _ := d.Draw(seed).Marshal()
			s, err := Parse(file)
			if err != nil || s.Commit != quorumCommit {
				t.Fatalf("%v:\n%s", err, file)
			}
			seen[s.Writers+": "+s.About] = true
			forGood += len(s.Expect.Lost)
		}
		if len(seen) != 28 || forGood != 6 {
			t.Errorf("%d primaries never return, and only these were drawn: %v", forGood, seen)
		}
	}
}

// TestOverlapDraws: 60 seeds have every plot on both sizes, with and without apply workers. In each scenario a fault begins during another,
// also on a machine that makes no partitions.
func TestOverlapDraws(t *testing.T) {
	d := Drawing{MinNodes: 3, MaxNodes: 5, Majors: []int{0}, Primary: true, Overlaps: true, Able: func(f fault.Fault) error {
		if f.Link == fault.All {
			return fault.ErrUnable
		}
		return nil
	}}
	seen := map[string]bool{}
	for seed := range uint64(500) {
		s := d.Draw(seed)
		seen[fmt.Sprint(s.Nodes, s.About)] = true
		if want := min(int(seed)+1, 60); len(seen) != want {
			t.Fatalf("up to seed %d, these were drawn: %v", seed, seen)
		}
		if !s.Tutorial || !s.Savepoints {
			t.Errorf("seed %d: tutorial %t, savepoints %t", seed, s.Tutorial, s.Savepoints)
		}
		if slices.Contains(s.Faults(), string(fault.ApplyRefuse)) {
			if !slices.ContainsFunc(s.Schedule, func(e Event) bool { return strings.HasPrefix(e.After, "step ") }) {
				t.Errorf("seed %d: nothing happens during the rebuild in %v", seed, s.Schedule)
			}
			continue
		}
		timed := slices.DeleteFunc(s.Schedule, func(e Event) bool { return e.After != "" || e.For == 0 })
		if len(timed) < 2 || timed[1].At >= timed[0].At+timed[0].For {
			t.Errorf("seed %d: nothing overlaps in %v", seed, timed)
		}
	}
}

func TestPrimaryMistakes(t *testing.T) {
	for file, want := range map[string]string{
		"primary: true\nlist_hosts: true\nschedule: [{fault: pause}]":                      "list_hosts: it needs writers: primary",
		"primary: true\ntutorial: true\nschedule: [{fault: pause}]":                        "tutorial: it needs writers: primary",
		"savepoints: true\nschedule: [{fault: node_kill, node: n1}]":                       "savepoints: it needs primary",
		"schedule: [{fault: apply_refuse, node: n2, peer: n1}]":                            "it needs tutorial",
		"primary: true\nschedule: [{fault: pause, await_writes: true}]":                    "await_writes true",
		"schedule: [{fault: haproxy_reload}]":                                              "it needs primary",
		`schedule: [{fault: node_kill, node: "@primary"}]`:                                 "it needs primary",
		"writers: primary\nschedule: [{fault: node_kill, node: n1}]":                       "writers: it needs primary or application",
		"commit: quorum\nschedule: [{fault: node_kill, node: n1}]":                         "commit: it needs primary or roaming or application",
		"primary: true\ncommit: all\nschedule: [{fault: haproxy_reload}]":                  `commit "all"`,
		"ddl_triggers: true\nschedule: [{fault: node_kill, node: n1}]":                     "ddl_triggers: it needs hands_off or",
		"primary: true\nwriters: some\nschedule: [{fault: haproxy_reload}]":                `writers "some"`,
		"primary: true\nworkload: {clients: 2}\nschedule: [{fault: haproxy_reload}]":       "leave out",
		"primary: true\nschedule: [{fault: switchover, node: \"@next\", peer: \"@next\"}]": "name another role",
	} {
		if _, err := Parse([]byte("name: x\n" + file + "\n")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", file, err, want)
		}
	}
}
