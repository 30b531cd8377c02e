package publish

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/events"
	"healer/internal/health"
	"healer/topology"
)

// remindAfter is how often unchanged findings are published again, because the stream discards old events.
const remindAfter = 24 * time.Hour

// Findings distributes the findings (problems to show in the status) that only a node's own agent can detect. Each
// event contains all current findings of its agent, so the other agents need only the latest event to show them.
type Findings struct {
	node   string
	report func(events.Fact, any)

	mu sync.Mutex
	// own has this agent's findings, keyed by the watch that made them.
	own map[string][]topology.Finding
	// published has the latest event of each agent, including this one.
	published map[string]events.Findings
}

// NewFindings returns the findings of a node's agent, which are published with report.
func NewFindings(node string, report func(events.Fact, any)) *Findings {
	return &Findings{
		node: node, report: report, own: map[string][]topology.Finding{}, published: map[string]events.Findings{},
	}
}

// From returns the callback with which a watch reports all of its findings each time it has checked.
func (s *Findings) From(watch string) func([]topology.Finding) {
	return func(found []topology.Finding) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.own[watch] = found
		s.publish(time.Now().UTC())
	}
}

// publish publishes this agent's findings if they have changed, or if a reminder is due.
func (s *Findings) publish(now time.Time) {
	last := s.published[s.node]
	open := s.open()
	if slices.Equal(open, last.Open) && (len(open) == 0 || now.Sub(last.At) < remindAfter) {
		return
	}
	if !now.After(last.At) { // the clock was set back
		now = last.At.Add(time.Microsecond)
	}
	kind := kindOfChange(last.Open, open)
	s.published[s.node] = events.Findings{Open: open, At: now}
	s.report(events.Fact{Kind: kind, Node: s.node, Detail: []string{now.Format(time.RFC3339Nano)}}, s.published[s.node])
}

// kindOfChange wakes nobody for what only a failover would cause.
func kindOfChange(was, open []topology.Finding) events.Kind {
	news := slices.DeleteFunc(slices.Clone(open), func(f topology.Finding) bool { return slices.Contains(was, f) })
	if len(news) == 0 && len(open) < len(was) {
		return events.FindingCleared
	}
	if len(news) == 0 { // a reminder
		news = open
	}
	if slices.ContainsFunc(news, func(f topology.Finding) bool { return health.BeforeFailover(f.Code) == "" }) {
		return events.FindingRaised
	}
	return events.FindingNoted
}

func (s *Findings) open() []topology.Finding {
	out := []topology.Finding{}
	for _, watch := range slices.Sorted(maps.Keys(s.own)) {
		out = append(out, s.own[watch]...)
	}
	return out
}

// Follow records the findings in an event of the stream. If the event is from before this agent's restart, the next
// report of a watch corrects it.
func (s *Findings) Follow(e events.Event) {
	var data events.Findings
	if !strings.HasPrefix(string(e.Kind()), "finding.") || json.Unmarshal(e.Data, &data) != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if data.At.After(s.published[e.Subject].At) {
		s.published[e.Subject] = data
	}
}

// ByNode returns the open problems (findings) that each agent has reported, this one included, by the agent's node.
func (s *Findings) ByNode() map[string][]topology.Finding {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string][]topology.Finding{}
	for node, last := range s.published {
		out[node] = last.Open
	}
	out[s.node] = s.open()
	return out
}
