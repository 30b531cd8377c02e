package observe

import (
	"context"
	"maps"
	"slices"
	"strings"

	"healer/detector"
	"healer/internal/agent/systemd"
)

// WatchVerdicts publishes the events for each new verdict of the detector, and wakes the agent's reconcile loop when a
// node's state has changed. It calls ownChanged when the state or identity of the agent's own node has changed.
func (o *Observer) WatchVerdicts(ctx context.Context, ownChanged func()) {
	published := map[string]detector.Verdict{}
	for v := range o.Detector.Watch(ctx) {
		was := published[v.Node]
		published[v.Node] = o.Reporter.Verdict(was, v)
		if was.Identity != v.Identity {
			o.Passes.Now() // a quick restart may not change the verdict, but may have lost WAL
		}
		if v.Node == o.Node && (was.Life != v.Life || was.Identity != v.Identity) {
			ownChanged()
		}
		if was.Life != v.Life {
			systemd.ShowStatus(o.Log, "%s", statesLine(published))
			o.Passes.Now()
		}
	}
}

// statesLine lists all nodes, such as "n1 up, n2 failed".
func statesLine(of map[string]detector.Verdict) string {
	var out []string
	for _, n := range slices.Sorted(maps.Keys(of)) {
		out = append(out, n+" "+string(of[n].Life))
	}
	return strings.Join(out, ", ")
}
