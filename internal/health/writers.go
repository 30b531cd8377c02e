package health

import (
	"slices"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/topology"
)

// PrimaryNeeds is what a server lacks for the primary role to move, and for nodes other than the primary to be read-only.
type PrimaryNeeds struct {
	// Grants are the statements that would give Healer's role its missing privileges.
	Grants []string `json:"grants"`
	// NoAlterSystem is set if allow_alter_system is off.
	NoAlterSystem bool `json:"no_alter_system"`
	// Databases are the server's other databases, which would become read-only too.
	Databases []string `json:"databases"`
	// Triggers are the triggers that an apply worker would fire in a read-only transaction.
	Triggers []ReplicaTrigger `json:"triggers"`
}

// ReplicaTrigger is a trigger that fires in the apply worker of a subscription owned by Owner.
type ReplicaTrigger struct {
	Name  string `json:"name"`
	Owner string `json:"owner"`
}

// primaryRights checks the privileges for moving the primary role. Without them a handover is less safe, and with writers:
// primary it is impossible.
func primaryRights(f Facts, n topology.NodeState) (out []Finding) {
	needs := f.Servers[n.Name].Primary
	if len(needs.Grants) > 0 {
		x := codes.New("primary_rights").On(n.Name).Remedy(strings.Join(needs.Grants, "; ")).
			Reportf(Warning, "Healer's role lacks a privilege that it needs when the primary changes: "+
				"to terminate client sessions on the old primary, or to advance all sequences on the new one")
		if f.Config.Writers == config.WritersPrimary {
			x.Severity = Blocking
			x.Detail = "`writers` is set to primary, but Healer's role lacks a privilege to switch the server to " +
				"read-only and back, to terminate client sessions, or to advance sequences"
		}
		out = append(out, x)
	}
	if needs.NoAlterSystem {
		out = append(out, codes.New("allow_alter_system").On(n.Name).Reportf(Blocking, "`writers` is set to primary, "+
			"but allow_alter_system is off, so agents cannot switch the server to read-only and back"))
	}
	return out
}

// readOnlyDatabases warns that the server's other databases become read-only too, because ALTER SYSTEM affects all databases.
func readOnlyDatabases(f Facts, n topology.NodeState) []Finding {
	others := f.Servers[n.Name].Primary.Databases
	if len(others) == 0 {
		return nil
	}
	var sql []string
	for _, name := range others {
		sql = append(sql, "ALTER DATABASE "+name+" SET default_transaction_read_only = off")
	}
	return []Finding{codes.New("read_only_databases").On(n.Name).Remedy(strings.Join(sql, "; ")).
		Reportf(Warning, "`writers` is set to primary, so these other databases on the server are also read-only "+
			"while the node is not the primary: %s", strings.Join(others, ", "))}
}

// readOnlyTriggers warns of triggers that would stop replication on a read-only node. An apply worker writes despite
// default_transaction_read_only, but the statements in a trigger do not.
func readOnlyTriggers(f Facts, n topology.NodeState) []Finding {
	var names, sql []string
	for _, t := range f.Servers[n.Name].Primary.Triggers {
		names, sql = append(names, t.Name), append(sql, "ALTER ROLE "+t.Owner+" SET default_transaction_read_only = off")
	}
	if len(names) == 0 {
		return nil
	}
	slices.Sort(sql)
	return []Finding{codes.New("read_only_trigger").On(n.Name).Remedy(strings.Join(slices.Compact(sql), "; ")).
		Reportf(Warning, "`writers` is set to primary, so replication to a read-only node stops if one of these "+
			"triggers writes: %s. The remedy lets the subscription's owner write on every node, "+
			"so applications must not log in as that role", strings.Join(slices.Compact(names), ", "))}
}
