package scenario

import (
	"fmt"
	"slices"
	"strings"

	"healer/chaos/fault"
)

// rule says what a key of a local cluster goes with. Keys are separated by commas.
type rule struct {
	key string
	// needs must all be given, and oneOf at least one; excludes must not.
	needs, oneOf, excludes string
}

func rules() []rule {
	const agents = "verify, heal_links, readmit"
	return []rule{
		{key: "application", excludes: "hands_off, primary, roaming, tutorial, engine, workload, expect.lost, list_hosts, " + agents},
		{key: "primary", excludes: "hands_off, engine, workload, " + agents},
		{key: "roaming", needs: "ddl_triggers", excludes: "primary, engine, expect.lost, " + agents},
		{key: "roaming without hands_off", excludes: "workload"},
		{key: "hands_off without spock", excludes: "workload.none, expect.lost, " + agents},
		{key: "hands_off with spock", excludes: "workload, rivals, ddl_triggers, readmit"},
		{key: "engine", excludes: "verify, heal_links"},
		{key: "rivals", oneOf: "hands_off, roaming"},
		// The DBA of other runs changes each node by itself.
		{key: "ddl_triggers", oneOf: "hands_off, primary, roaming, application"},
		{key: "writers", oneOf: "primary, application"},
		{key: "commit", oneOf: "primary, roaming, application"},
		{key: "list_hosts", needs: "writers: primary, commit: quorum"},
		{key: "tutorial", needs: "writers: primary, commit: quorum, ddl_triggers", excludes: "long_absence or node_wipe"},
		{key: "savepoints", needs: "primary"},
	}
}

// keys returns those that are given, under their names in the rules.
func (s *Scenario) keys() map[string]bool {
	spock := s.Engine == fault.Spock
	return map[string]bool{
		"application": s.Application.Given(), "primary": s.Primary, "roaming": s.Roaming, "hands_off": s.HandsOff,
		"verify": s.Verify, "heal_links": s.HealLinks, "readmit": s.Readmit, "ddl_triggers": s.DDLTriggers,
		"engine": s.Engine != "", "tutorial": s.Tutorial, "rivals": s.Rivals, "savepoints": s.Savepoints,
		"list_hosts": s.ListHosts, "expect.lost": len(s.Expect.Lost) > 0, "long_absence or node_wipe": s.HasAbsence(),
		"writers": s.Writers != "", "writers: primary": s.Writers == primaryWriter,
		"commit": s.Commit != "", "commit: quorum": s.Commit == quorumCommit,
		"workload": s.Workload != Workload{None: s.Workload.None}, "workload.none": s.Workload.None,
		"hands_off with spock": s.HandsOff && spock, "hands_off without spock": s.HandsOff && !spock,
		"roaming without hands_off": s.Roaming && !s.HandsOff,
	}
}

// rule returns what the fault needs of the scenario.
func (e Event) rule() rule {
	ofPrimary := []fault.Kind{fault.Switchover, fault.HAProxyReload, fault.AgentWipe, fault.Pause}
	r := rule{oneOf: map[fault.Kind]string{fault.Deploy: "hands_off, roaming", fault.ApplyRefuse: "tutorial", fault.SilentWrite: "verify"}[e.Kind]}
	if e.Kind.NeedsHealLinks() {
		r.oneOf = "heal_links"
	}
	if slices.Contains(ofPrimary, e.Kind) || e.absence() || e.placed() || e.AwaitWrites {
		r.needs = "primary"
	}
	return r
}

// checkKeys also takes the ordinary clients out of a scenario whose application replaces them, and lets the migrations of a
// user's application be recorded.
func (s *Scenario) checkKeys() (errs []error) {
	given := s.keys()
	if given["application"] || s.Primary || given["roaming without hands_off"] || given["hands_off with spock"] {
		s.Workload.None = true
	}
	s.DDLTriggers = s.DDLTriggers || given["application"]
	for _, r := range rules() {
		if given[r.key] {
			errs = append(errs, r.check(r.key, given)...)
		}
	}
	for i, e := range s.Schedule {
		errs = append(errs, e.rule().check(fmt.Sprintf("schedule[%d] %s", i, e.Fault), given)...)
	}
	return errs
}

func (r rule) check(subject string, given map[string]bool) (errs []error) {
	for key := range strings.SplitSeq(r.needs, ", ") {
		if key != "" && !given[key] {
			errs = append(errs, fmt.Errorf("%s: it needs %s", subject, key))
		}
	}
	if r.oneOf != "" && !slices.ContainsFunc(strings.Split(r.oneOf, ", "), func(key string) bool { return given[key] }) {
		errs = append(errs, fmt.Errorf("%s: it needs %s", subject, strings.ReplaceAll(r.oneOf, ", ", " or ")))
	}
	for key := range strings.SplitSeq(r.excludes, ", ") {
		if given[key] {
			errs = append(errs, fmt.Errorf("%s: leave out %s", subject, key))
		}
	}
	return errs
}
