package api

import (
	"fmt"
	"slices"
	"time"

	"healer/topology"
)

// relayBehind is how long changes may wait on a relayed link before it counts as stopped.
const relayBehind = 2 * time.Minute

// assessLinks: behind a link that has stopped the nodes drift apart. One that lags still works.
func assessLinks(s Status) (critical, degraded []string) {
	for _, f := range s.Links.Stopped() {
		critical = append(critical, f.Subscriber+": "+f.Problem())
	}
	for _, f := range s.Links {
		if f.State != topology.FlowRelayed {
			continue
		}
		why := fmt.Sprintf("%s: %s (%s)", f.Subscriber, f.Cause.Detail, f.Cause.Kind)
		if slices.ContainsFunc(s.Progress, func(p Progress) bool {
			return p.Origin == f.Provider && p.Node == f.Subscriber && p.Missing > 0 && p.Lag != nil && time.Duration(*p.Lag) > relayBehind
		}) {
			critical = append(critical, why+", but has been waiting for minutes: see the log of the agent of "+f.Via)
		} else {
			degraded = append(degraded, why)
		}
	}
	return critical, degraded
}

func collectLinks(s Status, set func(string, float64, ...string)) {
	for _, f := range s.Links {
		for _, state := range []topology.FlowState{topology.FlowFlowing, topology.FlowLagging, topology.FlowStalled, topology.FlowFailing, topology.FlowRelayed} {
			set("link_state", one(f.State == state), f.Subscriber, f.Provider, string(state))
		}
		if f.State.Stopped() {
			set("link_stopped_seconds", max(s.At.Sub(f.Since).Seconds(), 0), f.Subscriber, f.Provider, string(f.Cause.Kind))
		}
	}
}
