package publish

import (
	"strconv"

	"healer/detector"
	"healer/events"
)

// nodeEvent is an event about a node that follows from a new verdict.
type nodeEvent struct {
	kind events.Kind
	// detail distinguishes events that would have the same id; it is the same on all agents.
	detail []string
}

// Verdict publishes the change from one verdict to the next, and returns the verdict as subscribers now know it.
func (rep *Reporter) Verdict(was, v detector.Verdict) detector.Verdict {
	for _, n := range nodeEvents(was, v) {
		rep.Report(events.Fact{Kind: n.kind, Node: v.Node, Incarnation: v.Incarnation, Detail: n.detail}, judged(v))
	}
	if quiet(v) {
		v.Life = was.Life // this suspicion was not published, so its end must not be either
	}
	return v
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
	gone := now.Life == detector.LifeFailed || now.Life == detector.LifeLeft
	switch {
	case now.Unwatched && !was.Unwatched:
		out = append(out, nodeEvent{events.NodeUnwatched, []string{agentLife(now)}})
	case was.Unwatched && !now.Unwatched && !gone,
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

// judged converts a verdict to an event payload.
func judged(v detector.Verdict) events.Judged {
	out := events.Judged{
		Node: v.Node, Life: string(v.Life), Reason: v.Reason, Condition: string(v.Condition),
		Abstained: v.Abstained, Maintained: v.Maintained, Unwatched: v.Unwatched, AgentSince: v.AgentSince,
		Incarnation: v.Incarnation, Episode: v.Episode, Identity: v.Identity,
		Failures: v.Failures, HoldDownMS: v.HoldDown.Milliseconds(), Held: v.Held,
		Evidence: make([]events.Witnessed, 0, len(v.Evidence)), At: v.At,
	}
	for _, f := range v.Findings {
		out.Findings = append(out.Findings, string(f))
	}
	for _, e := range v.Evidence {
		out.Evidence = append(out.Evidence, events.Witnessed{
			Observer: e.Observer, Kind: string(e.Kind), Condition: string(e.Condition), Detail: e.Detail,
			LastedMS: e.Lasted.Milliseconds(), AgeMS: e.Age.Milliseconds(),
		})
	}
	return out
}
