package history

import (
	"testing"
	"time"

	"healer/events"
	"healer/planner"
)

// A recovery's last event is corrected only when an empty plan shows that it is not true any more.
func TestOutdatedConclusions(t *testing.T) {
	t.Parallel()
	unlinked := []events.LeftOut{{Node: "n3", Reason: string(planner.LinkMissing)}}
	silent := []events.LeftOut{{Node: "n3", Reason: string(planner.NodeUnreachable)}}
	bare := []events.LeftOut{{Node: "n3", Reason: string(planner.NotCompared)}}
	for name, c := range map[string]struct {
		last     []events.LeftOut
		now      []events.LeftOut
		outdated bool
	}{
		"verified, and so it is":                   {nil, nil, false},
		"verified, and a node is back":             {nil, unlinked, true},
		"verified, and a node does not answer":     {nil, silent, false},
		"left out, and still there":                {unlinked, unlinked, false},
		"left out, and lost since":                 {unlinked, nil, true},
		"did not answer, and was healed elsewhere": {silent, nil, true},
		"not compared, and nothing shows it":       {bare, nil, false},
	} {
		var known conclusions
		p := planner.Plan{ID: "r1", Kind: planner.Recovery, LeftOut: c.now}
		if _, ok := known.outdated(p); ok {
			t.Errorf("%s: outdated before there was an event", name)
		}
		kind, data := events.RecoveryVerified, any(events.Verified{Run: "a"})
		if c.last != nil {
			kind, data = events.RecoveryIncomplete, events.Incomplete{Verified: events.Verified{Run: "a"}, LeftOut: c.last}
		}
		e, err := events.New(events.Fact{Cluster: "app", Kind: kind, Node: "n1", Recovery: "r1"}, "n2", time.Unix(9, 0), data)
		if err != nil {
			t.Fatal(err)
		}
		known.take(e)
		last, ok := known.outdated(p)
		if ok != c.outdated || (ok && last.ID != e.ID) {
			t.Errorf("%s: outdated %v", name, ok)
		}
	}
}
