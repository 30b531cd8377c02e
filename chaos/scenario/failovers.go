package scenario

import (
	"fmt"
	"slices"
	"time"

	"healer/chaos/fault"
	"healer/chaos/workload"
)

// slotsSince is the first version of PostgreSQL with failover slots.
const slotsSince = 17

// Standbys returns the nodes that need a standby, with its set-up.
func (s *Scenario) Standbys() map[string]fault.Standby {
	all := map[string]fault.Standby{}
	for _, e := range s.Schedule {
		if e.Kind == fault.Failover {
			all[e.Node] = e.Standby
		}
	}
	return all
}

// Rewinds reports whether a node comes back in an older state.
func (s *Scenario) Rewinds() bool {
	return slices.ContainsFunc(s.Schedule, func(e Event) bool { return e.Kind == fault.Failover || e.Kind == fault.BackupRestore })
}

func (s *Scenario) hasFailoverSlots() bool {
	return !slices.ContainsFunc(s.PG, func(major int) bool { return major > 0 && major < slotsSince })
}

// rewind draws a node that comes back without its last transactions, and is written to at once.
func (g *draw) rewind(s *Scenario) {
	const ms = time.Millisecond
	victim := g.node()
	loss := Event{At: g.between(600*ms, 1000*ms), For: g.between(900*ms, 1500*ms)}
	loss.Fault = fault.Fault{Kind: fault.BackupRestore, Node: victim, Delay: g.between(100*ms, 900*ms)}
	s.About = "a node is restored from a backup"
	if g.dice.IntN(4) > 0 {
		loss.Kind, loss.Standby = fault.Failover, pick(g, fault.Plain, fault.WithSlots, fault.Synchronized)
		if !s.hasFailoverSlots() {
			loss.Standby = fault.Plain
		}
		s.About, s.FailoverGrace = "a standby that lags is promoted after failover_grace", 500*ms
		if g.dice.IntN(2) == 0 {
			s.About, s.FailoverGrace = "a standby that lags is promoted within failover_grace", 30*time.Second
			loss.For = g.between(100*ms, 500*ms)
		}
	}
	g.add(loss)
	if g.dice.IntN(3) == 0 { // the survivors have different parts of the tail
		g.add(Event{At: loss.At + g.between(0, loss.Delay) - 200*ms, For: loss.Delay + 400*ms, Fault: starved(victim, g.others(victim)[0])})
	}
	if g.dice.IntN(2) == 0 { // in the tail, or as the first transaction of the new history
		at := loss.At + pick(g, loss.Delay/2, loss.Delay+loss.For)
		g.chore(at, fault.Fault{Kind: fault.Purge, Node: pick(g, victim, victim, g.node())})
	}
	s.Readmit, s.Afterwards = true, g.between(300*ms, 2500*ms)
	g.workload = Workload{Pace: 20 * ms, Rates: workload.Rates{
		Change: 25, Collide: 5, Prepared: 2, Truncate: 1, Rollback: 2, Buy: pick(g, 10, 20, 40), Amend: pick(g, 2, 10), Expire: pick(g, 2, 5),
	}}
}

func (s *Scenario) checkFailovers() (errs []error) {
	if s.FailoverGrace < 0 || s.FailoverGrace > time.Minute {
		errs = append(errs, fmt.Errorf("failover_grace %s: use 0s to 1m", s.FailoverGrace))
	}
	used := map[string]bool{}
	for i, e := range s.Schedule {
		if e.Kind != fault.Failover {
			continue
		}
		if IsRole(e.Node) || used[e.Node] {
			errs = append(errs, fmt.Errorf("schedule[%d].node %q: a node gets one standby, before the run: name a node that has no other failover", i, e.Node))
		}
		if e.Standby != fault.Plain && !s.hasFailoverSlots() {
			errs = append(errs, fmt.Errorf("schedule[%d].standby %q: failover slots need PostgreSQL %d: use plain, or another pg", i, e.Standby, slotsSince))
		}
		used[e.Node] = true
	}
	return errs
}
