package scenario

import (
	"fmt"
	"slices"
	"time"

	"healer/chaos/fault"
)

// HasAbsence reports whether a host stays away for long, or comes back empty.
func (s *Scenario) HasAbsence() bool { return slices.ContainsFunc(s.Schedule, Event.absence) }

func (e Event) absence() bool { return e.Kind == fault.LongAbsence || e.Kind == fault.NodeWipe }

// unattended are the plots that take the place of the others with Absences or Lasting.
func (g *draw) unattended(s *Scenario) []plot {
	s.DDLTriggers = true
	if g.Lasting > 0 {
		s.Name, s.Length, s.Measure = fmt.Sprintf("lasting-%d", s.Seed), g.Lasting, true
		return []plot{{about: "one cluster has a fault every " + g.Every.String(), make: (*draw).lasting}}
	}
	s.Name = fmt.Sprintf("absence-%d", s.Seed)
	kind, what := fault.LongAbsence, " stays away until its slots are given up"
	if s.Seed%2 == 1 {
		kind, what = fault.NodeWipe, " comes back empty"
	}
	of := func(node Role) func(*draw) { return func(g *draw) { g.absent(g.soon(), kind, string(node)) } }
	return []plot{{about: "the primary" + what, make: of(Primary)}, {about: "another node" + what, make: of(pick(g, Next, Third))}}
}

// absent loses a host while the others lack its last transactions.
func (g *draw) absent(at time.Duration, kind fault.Kind, node string) {
	lag, away := g.between(300*time.Millisecond, 600*time.Millisecond), g.between(3*time.Second, 5*time.Second)
	g.hit(at, lag+away, starved(node, ""))
	g.hit(at+lag, away, fault.Fault{Kind: kind, Node: node})
}

// lasting has all kinds of faults in turn. The first node's agent is never ended, so that what it uses can add up.
func (g *draw) lasting() {
	asPrimary := func(kind fault.Kind) func(time.Duration) {
		return func(at time.Duration) {
			node := g.others(g.nodes[0])[0]
			g.hit(at, 0, fault.Fault{Kind: fault.Switchover, Node: string(Primary), Peer: node})
			g.absent(at+5*time.Second, kind, node)
		}
	}
	of := func(kind fault.Kind, node func() string) func(time.Duration) {
		return func(at time.Duration) {
			g.hit(at, g.between(4*time.Second, 10*time.Second), fault.Fault{Kind: kind, Node: node()})
		}
	}
	primary, other := func() string { return string(Primary) }, func() string { return g.others(g.nodes[0])[0] }
	turns := []func(time.Duration){
		asPrimary(fault.LongAbsence), of(fault.NodeWipe, other), of(fault.ServerKill, primary), func(at time.Duration) { g.isolate(at) },
		of(fault.LongAbsence, other), of(fault.AgentFreeze, primary), asPrimary(fault.NodeWipe), of(fault.ServerStop, g.node),
		asPrimary(fault.NodeKill), g.switchover,
	}
	for i, at := 0, g.Every/2; at < g.Lasting; i, at = i+1, at+g.Every {
		turns[i%len(turns)](at)
	}
}
