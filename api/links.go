package api

import (
	"slices"
	"time"

	"healer/topology"
)

// relayBehind is how long changes may wait on a relayed link before it counts as stopped.
const relayBehind = 2 * time.Minute

// assessLinks: behind a link that has stopped the nodes drift apart. One that lags still works.
func assessLinks(s Status) (out []Reason) {
	for _, f := range s.Links.Stopped() {
		out = append(out, critical(causeOf(f), "%s: %s", f.Subscriber, f.Problem()).remedy(f.Cause.Remedy))
	}
	for _, f := range s.Links {
		if f.State != topology.FlowRelayed {
			continue
		}
		r := degraded(causeOf(f), "%s: %s (%s)", f.Subscriber, f.Cause.Detail, f.Cause.Kind).remedy(f.Cause.Remedy)
		if slices.ContainsFunc(s.Progress, func(p Progress) bool {
			return p.Origin == f.Provider && p.Node == f.Subscriber && p.Missing > 0 && p.Lag != nil && time.Duration(*p.Lag) > relayBehind
		}) {
			r.State, r.Text = Critical, r.Text+", but has been waiting for minutes: see the log of the agent of "+f.Via
		}
		out = append(out, r)
	}
	return out
}

func causeOf(f topology.Flow) string {
	return string(f.Cause.Kind) + "/" + f.Provider + "/" + f.Subscriber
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
