package health

import (
	"slices"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/data/migration/journal"
	"healer/internal/installed"
	"healer/planner"
	"healer/topology"
)

// noTriggersKey suggests ddl_triggers if the configuration file lacks that key, as older files do, or lacks schema.heal: auto,
// without which it has no effect.
func noTriggersKey(f Facts) []Finding {
	s := f.Config.Schema
	if s.Triggers && s.Heal == config.HealSchema || slices.ContainsFunc(f.Observation.Nodes, func(n topology.NodeState) bool { return n.Engine != "" }) {
		return nil
	}
	keys := "`ddl_triggers: true`"
	if s.Triggers {
		keys = "`schema: {heal: auto}`"
	} else if s.Heal != config.HealSchema {
		keys += " and `schema: {heal: auto}`"
	}
	detail := "migrations are not replicated in order with the row changes"
	if mayOvertake(f.Config) {
		detail += ", and " + overtakingRisk
	}
	return []Finding{codes.New("no_ddl_triggers").
		Remedyf("add %s to the configuration file, run the SQL that healer grants --readable prints, "+
			"and reload the agents: docs/start/migrations.md#switch-it-on", keys).
		Reportf(Info, "%s", detail)}
}

// unfitRelease names the release to install on a node that cannot apply recorded schema changes.
func unfitRelease(f Facts, n topology.NodeState) []Finding {
	fault := journal.CannotApply(n)
	if fault == nil {
		return nil
	}
	found := Finding{Node: n.Name, Code: fault.Code, Severity: Info, Detail: fault.Err.Error(), Remedy: fault.Hint}
	records := func(peer topology.NodeState) bool {
		s := f.Servers[peer.Name].Journal
		return s != nil && s.Records()
	}
	switch {
	case slices.ContainsFunc(f.Observation.Nodes, records):
		found.Severity = Blocking
		found.Detail += ", and the event triggers still record migrations"
		found.Remedy += "; run no migration until then, or until agents of this version have switched the recording off"
	case f.Config.Schema.Triggers:
		found.Severity = Warning
		found.Detail += ", so no node records migrations, and they are not replicated in order with the row changes"
	}
	return []Finding{found}
}

// triggers checks that the node records its schema changes, if the configuration asks for that.
func triggers(f Facts, n topology.NodeState) []Finding {
	s := f.Servers[n.Name].Journal
	recordable := journal.Recordable(f.Observation.Nodes)
	if s == nil || !recordable && !s.Installed() {
		return nil
	}
	found := Finding{Node: n.Name, Severity: Warning, Remedy: "as a superuser on " + n.Name + ", run the SQL that healer grants --readable prints"}
	if s.Replaceable() && recordable {
		found.Remedy = "agents install them within a minute; or " + found.Remedy
	}
	switch {
	case s.Disabled:
		found.Code = "ddl_triggers_disabled"
		found.Detail = s.WhyDisabled() + ", so migrations on this node may not be recorded or applied as they should be"
		if s.WhyDisabled() == s.Hindrance {
			found.Remedy = "as a superuser on " + n.Name + ", remove that"
		}
	case !s.Installed() && s.Superuser && len(f.Agents) == 0:
		return nil // nothing is wrong before the agents' first start
	case !s.Installed():
		found.Code, found.Detail = journal.CodeMissing, "the event triggers that replicate migrations are not installed for Healer's role"
	case s.Version < installed.Version:
		found.Code = "ddl_triggers_outdated"
		found.Detail = "the event triggers were installed by an earlier version of Healer. Those of releases up to 0.7 " +
			"trust their clients: any role may stop replication, and an owner may become a superuser: docs/operating/upgrades.md"
	case recordable && !s.Records() && len(f.Agents) > 0 && len(f.Config.Nodes) > 1 && allHaveTriggers(f):
		found.Code, found.Detail = "ddl_triggers_idle", "the event triggers are installed, but agents have not switched them on"
		found.Remedy = "check that mode is auto, Healer is not paused, and all agents have loaded a configuration " +
			"file with ddl_triggers; otherwise look for the reason in the agents' logs"
	default:
		return nil
	}
	return []Finding{found}
}

// outsideReaders says what a reader outside the mesh needs before a migration is recorded, or before it subscribes.
func outsideReaders(f Facts, n topology.NodeState) (found []Finding) {
	server, listed := f.Servers[n.Name], f.Config.Schema.OutsideReaders
	slots := server.unprepared(listed)
	if len(slots) > 0 {
		found = append(found, codes.New("outside_reader").On(n.Name).
			Remedyf("on each such subscriber run `%s`, and let any other reader ignore that table; then set "+
				"`outside_readers: [%s]` under `schema`, and reload the agents",
				journal.SubscriberSQL, strings.Join(slices.Concat(listed, slots), ", ")).
			Reportf(Warning, "the consumers of the slots %s may receive rows of healer_ddl.journal, and a subscriber "+
				"without that table would stop. Until these consumers are prepared, migrations are not recorded, "+
				"and so not replicated in order with the row changes", strings.Join(slots, ", ")))
	}
	if names := server.Readers.Publications; len(names) > 0 {
		found = append(found, codes.New("journal_published").On(n.Name).
			Remedyf("on such a server, first run `%s`", journal.SubscriberSQL).
			Reportf(Info, "the publications %s include healer_ddl.journal, so CREATE SUBSCRIPTION and REFRESH "+
				"PUBLICATION fail on a server without that table", strings.Join(names, ", ")))
	}
	return found
}

// unprepared returns the slots whose readers a record could stop.
func (s Server) unprepared(prepared []string) []string {
	return slices.DeleteFunc(slices.Clone(s.Readers.Exposed), func(slot string) bool { return slices.Contains(prepared, slot) })
}

// Unrecorded returns why a node does not record its schema changes. Outdated triggers do record.
func (s Server) Unrecorded(node string, obs topology.Observation, prepared []string) []Finding {
	if s.Journal == nil || len(obs.Nodes) < 2 {
		return nil
	}
	slots := s.Journal.Settings.Withheld
	if len(slots) == 0 {
		slots = s.unprepared(prepared) // the acting agent is about to withhold the records
	}
	var why string
	effect := "are not recorded"
	if len(s.Journal.Damage) > 0 && !s.Journal.Off {
		effect = "may not be recorded or applied"
	}
	switch {
	case !journal.Recordable(obs.Nodes):
		why = "a node's release of PostgreSQL cannot apply them"
	case s.Journal.Disabled:
		why = s.Journal.WhyDisabled()
	case !s.Journal.Installed():
		why = "the event triggers are not installed for Healer's role"
	case len(slots) > 0:
		why = "that could stop the readers of the slots " + strings.Join(slots, ", ")
	case !s.Journal.Records():
		why = "agents have not switched the event triggers on"
	default:
		return nil
	}
	return []Finding{codes.New("ddl_unrecorded").On(node).Reportf(Warning, "migrations %s, because %s; "+
		"a crash can lose one, with the rows of its new tables", effect, why)}
}

// unrecorded leaves out the modes in which agents switch no recording on, and a node that has yet to get its links.
func unrecorded(f Facts, n topology.NodeState) []Finding {
	if f.Orders.Policy.Mode != planner.ModeAuto || f.Observation.Rebuilding(n.Name) {
		return nil
	}
	return f.Unrecorded[n.Name]
}

// allHaveTriggers reports whether all nodes have the event triggers. If not, another finding explains why no node records.
func allHaveTriggers(f Facts) bool {
	return !slices.ContainsFunc(f.Observation.Nodes, func(n topology.NodeState) bool {
		s := f.Servers[n.Name].Journal
		return s == nil || !s.Installed()
	})
}
