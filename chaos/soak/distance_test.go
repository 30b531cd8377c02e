package soak

import (
	"slices"
	"testing"
	"time"

	"healer/chaos/fault"
)

// TestDistances: each link gets half of the round trip each way, and only once.
func TestDistances(t *testing.T) {
	nodes := []string{"n1", "n2", "n3"}
	servers := []string{"replication n1", "replication n2", "replication n3", "sql n1", "sql n2", "sql n3"}
	for _, c := range []struct {
		roundTrip time.Duration
		unable    error
		want      []string
	}{
		{0, nil, nil},
		{80 * time.Millisecond, fault.ErrUnable, servers},
		{80 * time.Millisecond, nil, append([]string{"agents n1>n2", "agents n1>n3", "agents n2>n3"}, servers...)},
	} {
		var got []string
		for _, f := range distances(nodes, c.roundTrip, func(fault.Fault) error { return c.unable }) {
			if errs := f.Check(nodes); len(errs) > 0 || f.Delay != 40*time.Millisecond {
				t.Errorf("%s: %v", f, errs)
			}
			got = append(got, string(f.Link)+" "+f.Target())
		}
		slices.Sort(got)
		if !slices.Equal(got, c.want) {
			t.Errorf("%s, %v: %q", c.roundTrip, c.unable, got)
		}
	}
}
