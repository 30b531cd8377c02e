package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"healer/chaos/fault"
)

// Application is a user's own, as shell commands. They run on this machine, with the variables that lead to a node.
type Application struct {
	// Setup runs once, on the first node. It may be empty.
	Setup string `yaml:"setup,omitempty"`
	// Client runs beside each node, or on the primary, and is started again when it ends.
	Client string `yaml:"client,omitempty"`
	// Check runs on each node at the end, and must exit 0. It may be empty.
	Check string `yaml:"check,omitempty"`
}

// trial draws the faults for a user's application. Five seeds in a row have every plot.
func (g *draw) trial(s *Scenario) {
	s.Name, s.Application, s.DDLTriggers = fmt.Sprintf("trial-%d", s.Seed), g.Application, true
	s.Commit, s.Writers = g.Commit, cmp.Or(g.Writers, []string{allWriters, primaryWriter}[s.Seed%2])
	g.workload = Workload{None: true}
	victim := g.node()
	if s.Writers == primaryWriter {
		victim = g.nodes[0] // the first primary
	}
	other := g.others(victim)[0]
	first := Event{At: g.between(time.Second, 2*time.Second)}
	hit := func(f fault.Fault) {
		f.Node = victim
		g.add(Event{At: first.At, For: g.between(4*time.Second, 6*time.Second), Fault: f})
	}
	switch s.Seed % 5 {
	case 1:
		s.About = "a node is lost while another lags behind it"
		g.loseUnevenly(first, victim, false)
	case 2:
		s.About = "a node is lost with transactions that it has not sent"
		g.loseUnevenly(first, victim, true)
	case 3:
		s.About = "a node is cut off from all others"
		hit(fault.Fault{Kind: fault.LinkCut, Link: fault.All})
		if len(g.events) == 0 { // this machine makes no partitions
			hit(fault.Fault{Kind: fault.LinkCut, Link: fault.Replication})
		}
	case 4:
		s.About = "a link is late, and its provider is shut down"
		g.lateLink(Event{}, []string{victim, other})
		first.At += 6 * time.Second
		hit(fault.Fault{Kind: fault.ServerStop, Mode: "fast"})
	default:
		s.About = "an agent hangs, and then another node is lost"
		hit(fault.Fault{Kind: fault.AgentFreeze})
		first.At += 8 * time.Second
		g.loseUnevenly(first, other, false)
	}
}

// checkTrial also takes the other clients out of a scenario with a user's application, and lets its migrations be
// recorded.
func (s *Scenario) checkTrial() (errs []error) {
	if !s.isTrial() {
		return nil
	}
	s.Workload.None, s.DDLTriggers = true, true
	if strings.TrimSpace(s.Application.Client) == "" {
		errs = append(errs, errors.New("application.client is missing: give the command that writes"))
	}
	if s.HandsOff || s.Primary || s.Roaming || s.Tutorial || s.Engine != "" || s.Workload != (Workload{None: true}) {
		errs = append(errs, errors.New("application: leave out hands_off, primary, roaming, tutorial, engine and workload"))
	}
	if s.Verify || s.HealLinks || s.Readmit || len(s.Expect.Lost) > 0 {
		errs = append(errs, errors.New("application: leave out verify, heal_links, readmit and expect.lost"))
	}
	return errs
}

func (s *Scenario) isTrial() bool { return s.Application != Application{} }
