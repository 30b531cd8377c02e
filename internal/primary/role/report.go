package role

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/primary/election"
	"healer/internal/rules/quorum"
	"healer/planner"
	"healer/topology"
)

// report completes the Answer.
func (s *step) report() {
	a, unfit := &s.answer, s.whyUnfit()
	left, candidate := s.hasLeft()
	a.Left, a.Fit = left, candidate && unfit == ""
	a.NotWritable = cmp.Or(unfit, s.refusal(), s.writable.noQuorum)
	a.Why, a.Remedy = s.whyNoPrimary()
	if s.hasClients() {
		a.VacantSince = s.servedAt
	}
	s.reportSettings()
	s.reportStores()
	if why := s.refusal(); why != "" && s.Probes.Unwell == "" {
		a.Findings = append(a.Findings, codes.New("writes_refused").Unready(s.tenure != nil).
			Findingf("%s does not accept writes: %s", s.node, why))
	}
}

// reportSettings reports the settings that the agent cannot change. It ignores a server that is down, which the detector reports.
func (s *step) reportSettings() {
	if s.Policy.Quorum && s.own.Engine != "" {
		s.cannot("quorum_unset", SetStandbyNames, s.node, codes.New("quorum_unset").Errorf(quorum.NativeOnly))
	}
	for _, t := range s.tasks {
		switch {
		case !t.stuck():
		case t.kind == SetWritable, t.kind == SetReadOnly && t.wanted:
			s.cannot("read_only_unset", t.kind, cmp.Or(t.subject, s.node), t.Err)
		case t.kind == FreeSenders && t.wanted && !s.own.Reachable, t.kind == FreeWorkers && t.wanted:
			s.cannot("sessions_remain", t.kind, s.node, t.Err)
		case s.Policy.Quorum && (t.kind == SetStandbyNames || t.kind == SetFlushing), t.kind == ResetStandbyNames && t.wanted:
			s.cannot("quorum_unset", t.kind, s.node, t.Err)
		}
	}
}

func (s *step) cannot(code string, what Kind, node string, err error) {
	cause, remedy := topology.Explained(err)
	s.answer.Findings = append(s.answer.Findings, codes.New(code).Unready(true).
		Remedy(cmp.Or(remedy, "healer doctor names what is missing")).
		Findingf("the agent of %s cannot %s on %s: %s", s.node, what, node, cause))
}

// whyNoPrimary explains why there is no primary, and what to do about it.
func (s *step) whyNoPrimary() (why, remedy string) {
	switch v := s.View; {
	case v.Stage == election.Serving:
	case v.Stage == election.Elected && v.Why != "" && s.awaitedStore() != "" && HealingHeldUp(s.World.Orders) == "":
		return v.Node + " is elected primary, but " + v.Why, "start " + s.awaitedStore() + ", or wait until the agents have applied " +
			"the commits that they stored on disk; to give up those commits: " + forceCommand(v.Node)
	case v.Stage == election.Elected && v.Why != "" && v.Served.Node == "" && len(s.World.Lost()) == 0:
		return v.Node + " is elected as the first primary, but " + v.Why,
			cmp.Or(HealingHeldUp(s.World.Orders), "wait, or fix the problems that healer status shows")
	case v.Stage == election.Elected && v.Why != "":
		return v.Node + " is elected primary, but " + v.Why,
			cmp.Or(HealingHeldUp(s.World.Orders), "wait, or fix the problems that healer status shows") + "; if the node is waiting " +
				"for transactions that you can afford to lose: " + forceCommand(v.Node)
	case v.Stage == election.Elected:
		return v.Node + " is elected primary and is taking over", "wait a moment"
	case v.Voters < v.Needed:
		remedy = "start or upgrade the other agents"
		if s.Policy.Members == 2 {
			remedy = "start or upgrade the other agent; two nodes need a witness to have a primary while one is down"
		}
		return fmt.Sprintf("only %d of %d agents are voting, and an election needs %d", v.Voters, s.Policy.Members, v.Needed), remedy
	case len(v.Fit) == 0:
		return s.whyNoneWritable()
	case s.VoteUnsaved:
		return "the agent of " + s.node + " cannot save its vote", "check that the agent can write to its data directory"
	}
	return "an election is under way", "wait a few seconds"
}

func forceCommand(node string) string { return "healer switchover --to " + node + " --force --dry-run" }

// HealingHeldUp returns the remedy if recoveries and rejoins wait for an operator; empty if they do not.
func HealingHeldUp(orders planner.Orders) string {
	switch {
	case len(orders.Paused) > 0:
		return "Healer is paused, so it does not help any node to catch up: healer resume"
	case orders.Policy.Mode == planner.ModeAdvise || orders.Policy.Mode == planner.ModeObserve:
		return "approve or run the plans that healer status shows"
	}
	return ""
}

func (s *step) whyNoneWritable() (why, remedy string) {
	const none = "no node is writable"
	if s.stranded() {
		why, remedy = s.whyStranded()
		return none + ": " + why, remedy
	}
	last := s.View.Served.Node
	if slices.Contains(s.World.Lost(), last) && HealingHeldUp(s.World.Orders) == "" {
		if wait := s.awaited([]string{last}); wait.Why != "" {
			other := "those of these nodes that are down"
			if wait.Rebuild {
				other = "wait for the rebuild"
			}
			return none + ", and " + wait.Why, "start " + last + ", or " + other + "; " +
				"to continue without them: docs/start/quorum.md#go-on-without-a-quorum"
		}
	}
	why = none
	if own := s.whyUnfit(); own != "" && !s.Policy.Witness {
		why += " (" + s.node + ": " + own + ")"
	}
	remedy = "ask each agent why: GET /writable"
	if lost := s.World.Lost(); len(lost) > 0 {
		remedy = "start " + strings.Join(lost, ", ") + ", or " + remedy
	}
	return why, cmp.Or(HealingHeldUp(s.World.Orders), remedy)
}
