package health

import (
	"fmt"
	"slices"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/primary/role"
	"healer/internal/rules/quorum"
	"healer/internal/sql/schema"
	"healer/planner"
	"healer/topology"
)

// Commits holds the facts about one server on which the guarantee of quorum commit depends.
type Commits struct {
	// Owned says why Healer must not set synchronous_standby_names. Grants are the statements that would give its role the
	// missing privileges for setting it.
	Owned  string   `json:"-"`
	Grants []string `json:"grants"`
	// NoFsync is set if fsync is off.
	NoFsync bool     `json:"no_fsync"`
	OptOuts []OptOut `json:"opt_outs"`
	// Tables are the unlogged and unpublished tables. Databases are the server's other databases.
	Tables       []string `json:"tables"`
	LargeObjects bool     `json:"large_objects"`
	Databases    []string `json:"databases"`
}

// OptOut is a default for synchronous_commit under which a commit does not wait until another node has it.
type OptOut struct {
	// Of is where the default is set, in the syntax of ALTER, such as DATABASE app.
	Of    string `json:"of"`
	Value string `json:"value"`
}

// QuorumRequired reports whether commits have to wait for other nodes.
func QuorumRequired(cfg *config.Config, orders planner.Orders) bool {
	return cfg.Commit == config.CommitQuorum && len(cfg.Nodes) > 1 && !orders.QuorumWaived
}

// noQuorum reports a node whose commits are waiting because too few nodes can confirm them. It skips a fenced node, which has no
// clients and whose status already says why.
func noQuorum(f Facts, n topology.NodeState) []Finding {
	lacking := quorum.Lacking
	if f.Config.Commit == config.CommitQuorum {
		lacking = quorum.LackingConfirmers
	}
	why := lacking(n, f.Observation, f.Flows, f.Lost())
	if why == "" || f.Fenced(n.Name) {
		return nil
	}
	remedy := "bring back a node or its replication link, and the waiting commits will continue"
	if held := role.HealingHeldUp(f.Orders); held != "" {
		remedy += "; " + held
	}
	if f.Config.Commit == config.CommitQuorum {
		remedy += "; to continue without a quorum: healer quorum waive --dry-run"
	}
	return []Finding{codes.New("no_quorum").On(n.Name).Remedy(remedy).Reportf(Blocking, "%s", why)}
}

// quorumUnset reports a node whose commits should wait for other nodes but do not. Normally its agent sets
// synchronous_standby_names within seconds, or reports why it cannot.
func quorumUnset(f Facts, n topology.NodeState) []Finding {
	if !QuorumRequired(&f.Config, f.Orders) || !n.Reachable || f.Fenced(n.Name) || quorum.Of(quorum.Widened(n, f.Observation), f.Observation).Needed > 0 {
		return nil
	}
	return []Finding{codes.New("quorum_unset").On(n.Name).
		Remedy("start the node's agent, or reload it with this configuration file; if that does not help: "+
			"healer doctor").
		Reportf(Warning, "`commit` is set to quorum, but commits on this node do not wait for other nodes")}
}

// quorumOffered reports why the node's agent cannot provide commit: quorum. The node then accepts no clients.
func quorumOffered(f Facts, n topology.NodeState) (out []Finding) {
	if f.Config.Commit != config.CommitQuorum {
		return nil
	}
	c := f.Servers[n.Name].Commits
	if n.Engine != "" {
		c.Owned = quorum.NativeOnly
	}
	if c.Owned != "" {
		out = append(out, codes.New("quorum_refused").On(n.Name).Reportf(Blocking, "`commit` is set to quorum, "+
			"but Healer cannot set synchronous_standby_names: %s", c.Owned))
	}
	if len(c.Grants) > 0 {
		out = append(out, codes.New("quorum_rights").On(n.Name).Remedy(strings.Join(c.Grants, "; ")).
			Reportf(Blocking, "`commit` is set to quorum, but Healer's role lacks the privilege to set "+
				"synchronous_standby_names or to terminate waiting sessions"))
	}
	return out
}

// quorumWeakened reports settings under which a commit can be acknowledged although no survivor may have it.
func quorumWeakened(f Facts, n topology.NodeState) (out []Finding) {
	add := func(remedy, format string, args ...any) {
		out = append(out, codes.New("quorum_weakened").On(n.Name).Remedy(remedy).Reportf(Warning, format, args...))
	}
	c, exact := f.Servers[n.Name].Commits, "list only the other nodes' subscriptions: "+quorum.Wanted(n, f.Observation).String()
	for _, o := range c.OptOuts {
		remedy := "ALTER " + o.Of + " SET synchronous_commit = on"
		if o.Of == "SYSTEM" {
			remedy += "; SELECT pg_reload_conf()"
		}
		add(remedy, "synchronous_commit is %s for %s, so those commits are acknowledged before another node has them", o.Value, strings.Replace(o.Of, "SYSTEM", "the server", 1))
	}
	if c.NoFsync {
		add("ALTER SYSTEM SET fsync = on; SELECT pg_reload_conf()", "fsync is off, so a power cut loses commits that this node has confirmed")
	}
	if !quorum.ListsMesh(n, f.Observation) {
		return out
	}
	if slices.Contains(quorum.Parse(n.StandbyNames).List, "*") {
		add(exact, "synchronous_standby_names contains *, so any replication connection can confirm a commit, including a backup or an initial table copy")
	}
	if strangers := quorum.Strangers(n, f.Observation); len(strangers) > 0 {
		add(exact, "synchronous_standby_names lists %s, which is not a subscription of a cluster node, but can confirm commits in place of one", strings.Join(strangers, ", "))
	}
	for _, peer := range f.Observation.Nodes {
		if sub, _ := peer.From(n.Name); sub.Application != "" && quorum.Counts(n, peer.Name, f.Observation) {
			add("on "+peer.Name+": ALTER SUBSCRIPTION "+sub.Name+" CONNECTION, without application_name",
				"subscription %s on %s sets application_name, so its table synchronization workers can confirm commits too", sub.Name, peer.Name)
		}
	}
	return out
}

// quorumSlowed reports confirming subscriptions with synchronous_commit = off, whose apply workers notice a flush only after
// wal_writer_delay.
func quorumSlowed(f Facts, n topology.NodeState) []Finding {
	var names, sql []string
	for _, sub := range n.Subscriptions {
		provider, _ := f.Observation.Node(sub.Provider)
		if sub.SynchronousCommit == "off" && !n.FlushesOften && !quorum.OnReceipt(provider) && quorum.Counts(provider, n.Name, f.Observation) {
			names, sql = append(names, sub.Name), append(sql, "ALTER SUBSCRIPTION "+schema.QuoteIdent(sub.Name)+" SET (synchronous_commit = local)")
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []Finding{codes.New("quorum_slow").On(n.Name).Remedy(strings.Join(sql, "; ")).
		Reportf(Warning, "these subscriptions have synchronous_commit = off, so a commit that waits for one takes as "+
			"long as wal_writer_delay, about 200 ms by default: %s", strings.Join(names, ", "))}
}

// quorumUncovered reports data whose commits a subscription confirms without receiving a copy.
func quorumUncovered(f Facts, n topology.NodeState) []Finding {
	const named = 5
	c := f.Servers[n.Name].Commits
	var what []string
	if len(c.Tables) > named {
		c.Tables = append(c.Tables[:named:named], fmt.Sprintf("and %d more", len(c.Tables)-named))
	}
	if len(c.Tables) > 0 {
		what = append(what, "unlogged and unpublished tables: "+strings.Join(c.Tables, ", "))
	}
	if c.LargeObjects {
		what = append(what, "large objects")
	}
	if len(c.Databases) > 0 {
		what = append(what, "other databases: "+strings.Join(c.Databases, ", "))
	}
	if f.Config.Commit == config.CommitQuorum && !f.Config.Schema.Triggers && n.Reachable && n.Engine == "" {
		what = append(what, "without ddl_triggers, schema changes and the first rows of new tables")
	}
	if len(what) == 0 {
		return nil
	}
	return []Finding{codes.New("quorum_uncovered").On(n.Name).Reportf(Info, "quorum commit does not protect the "+
		"following, which can be lost with the node: %s", strings.Join(what, "; "))}
}
