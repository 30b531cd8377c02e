package role

import (
	"slices"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/internal/primary"
	"healer/internal/rules/term"
	"healer/topology"
)

// overtaking follows a node that has given up waiting for earlier changes, and has applied later ones.
type overtaking struct {
	// since is when these marks were first seen, while it had these providers.
	marks, providers []string
	since            time.Time
	standstill       standstill
	closing          closing
}

// refuseWhileOvertaken closes the node while the earlier changes arrive, because they overwrite the later ones. It does
// not if no other node is better.
func (s *step) refuseWhileOvertaken() {
	var marks, late []string
	var links []primary.Link
	for _, sub := range s.own.Subscriptions {
		if len(sub.Overtaken) > 0 {
			marks = append(marks, sub.Overtaken...)
			late = append(late, sub.Provider)
			links = append(links, primary.Link{Node: s.node, Subscription: sub})
		}
	}
	o := &s.overtaking
	if len(marks) == 0 {
		*o = overtaking{}
		return
	}
	if providers := s.providers(); !slices.Equal(marks, o.marks) || !slices.Equal(providers, o.providers) {
		o.marks, o.providers = marks, providers
		o.since = s.Now
	}
	what := " has applied changes ahead of earlier ones from " + strings.Join(late, " and ") +
		", and those rows have not been compared yet"
	s.answer.Findings = append(s.answer.Findings, codes.New("rows_overtaken").Findingf("%s%s", s.node, what))
	inOrder := func(node string) bool { return s.observed(node).Reachable && !term.Overtaken(s.observed(node)) }
	if s.overdue(&o.standstill, late) || !slices.ContainsFunc(s.View.Fit, inOrder) {
		o.closing = closing{}
	} else if s.mayClose(&o.closing, "overtaken") {
		s.answer.Lacks = "it" + what
	}
	if t := s.task(ForgetOvertaken, ""); s.repaired(late) && s.readSince(t.ended) {
		s.start(t, t.ended.Add(checkEvery), Action{Links: links, Limit: nodeLimit})
	}
}

// repaired reports whether the late changes have arrived, and the comparison that follows any delay or recovery has
// ended. One that takes longer than closedLimit may be waiting for an operator.
func (s *step) repaired(late []string) bool {
	o, t := &s.overtaking, s.task(AwaitApplied, "overtaken")
	if primary.Lacks(s.World, s.node, late).Why != "" || s.applied(t, o.providers, o.since) != "" {
		return false
	}
	caughtUp := latest(o.since, t.ended)
	pending := len(s.own.Gaps) > 0 || slices.ContainsFunc(s.World.Observation.Nodes, func(n topology.NodeState) bool {
		return len(n.OwedTo(s.node)) > 0
	})
	return s.readSince(caughtUp) && (!pending || s.reached(caughtUp.Add(closedLimit)))
}
