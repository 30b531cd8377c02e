package agent

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"healer/detector"
	"healer/events"
)

// nodeEvent is an event about a node that follows from a new verdict.
type nodeEvent struct {
	kind events.Kind
	// detail distinguishes events that would have the same id; it is the same on all agents.
	detail []string
}

// watchVerdicts publishes the events for each new verdict of the detector, and wakes the agent's reconcile loop when a node's
// state has changed. It calls ownChanged when the state or identity of the agent's own node has changed.
func (o *observer) watchVerdicts(ctx context.Context, ownChanged func()) {
	published := map[string]detector.Verdict{}
	for v := range o.detector.Watch(ctx) {
		was := published[v.Node]
		for _, n := range nodeEvents(was, v) {
			o.reporter.report(events.Fact{
				Cluster: o.cfg.Cluster, Kind: n.kind, Node: v.Node, Incarnation: v.Incarnation, Detail: n.detail,
			}, judged(v))
		}
		published[v.Node] = v
		if quiet(v) {
			// This suspicion was not published, so its end must not be either.
			kept := v
			kept.Life = was.Life
			published[v.Node] = kept
		}
		if was.Identity != v.Identity {
			o.passes.now() // a quick restart may not change the verdict, but may have lost WAL
		}
		if v.Node == o.node && (was.Life != v.Life || was.Identity != v.Identity) {
			ownChanged()
		}
		if was.Life != v.Life {
			showStatus(o.log, "%s", statesLine(published))
			o.passes.now()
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

// quiet reports whether the verdict is a suspicion about a node in maintenance, which is not
// published.
func quiet(v detector.Verdict) bool { return v.Maintained && v.Life == detector.LifeSuspected }

// nodeEvents returns the events for the change from one verdict to the next.
func nodeEvents(was, now detector.Verdict) []nodeEvent {
	var out []nodeEvent
	if kind, ok := kindOf(was.Life, now.Life); ok && !quiet(now) {
		out = append(out, nodeEvent{kind: kind})
	}
	if now.HoldDown > was.HoldDown {
		out = append(out, nodeEvent{events.NodeFlapping, []string{now.HoldDown.String()}})
	}
	switch {
	case now.Unwatched && !was.Unwatched:
		out = append(out, nodeEvent{events.NodeUnwatched, []string{agentLife(now)}})
	case was.Unwatched && !now.Unwatched && now.Life != detector.LifeFailed && now.Life != detector.LifeLeft,
		was.Life == detector.LifeLeft && now.Life != detector.LifeLeft && now.AgentSince != was.AgentSince:
		// Identify the event by the agent's previous start time, because not all agents know the new one yet.
		out = append(out, nodeEvent{events.NodeWatched, []string{agentLife(was)}})
	}
	return out
}

func agentLife(v detector.Verdict) string { return strconv.FormatInt(v.AgentSince, 36) }

// kindOf returns the kind of event for a change of a node's state, if there is one.
func kindOf(was, now detector.Life) (events.Kind, bool) {
	if was == now {
		return "", false
	}
	if was == detector.LifeSuspected && now == detector.LifeUp {
		return events.NodeRefuted, true
	}
	kinds := map[detector.Life]events.Kind{
		detector.LifeSuspected: events.NodeSuspected, detector.LifeFailed: events.NodeFailed,
		detector.LifeLeft: events.NodeLeft, detector.LifeReturning: events.NodeReturned,
	}
	kind, ok := kinds[now]
	return kind, ok
}
