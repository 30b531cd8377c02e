package health

import (
	"strings"

	"healer/topology"
)

// Unreplicated is what a promoted standby would have, and the next primary will not.
type Unreplicated struct {
	LargeObjects bool     `json:"large_objects"`
	Databases    []string `json:"databases"`
	// Slots are those of readers outside the mesh.
	Slots []string `json:"slots"`
	// Tables are the configuration tables of extensions that are not replicated.
	Tables []string `json:"tables"`
	// Indexes are those that a failed concurrent build has left invalid. No command could make them on another node.
	Indexes []string `json:"indexes"`
	// OIDsBehind are the nodes that could give a new large object the OID of one of the primary's.
	OIDsBehind []string `json:"-"`
}

// Findings says what a failover would lose. accepted is primary.may_lose_large_objects.
func (u Unreplicated) Findings(accepted bool) (found []topology.Finding) {
	var lost []string
	switch {
	case !u.LargeObjects:
	case !accepted:
		found = append(found, topology.Finding{
			Code: "large_objects", Detail: "a failover would lose this node's large objects, which logical replication does not copy",
			Remedy: "move them to bytea columns; or accept that with primary: {may_lose_large_objects: true}",
		})
	case len(u.OIDsBehind) > 0:
		found = append(found, topology.Finding{
			Code: "large_objects", Detail: "after a failover, " + strings.Join(u.OIDsBehind, " or ") + " could reuse the OIDs of this node's large objects",
			Remedy: "wait while agents advance the OID counters; they need ddl_triggers, installed by this version of healer grants",
		})
	default:
		lost = append(lost, "large objects")
	}
	add := func(what string, names []string) {
		if len(names) > 0 {
			lost = append(lost, what+" "+strings.Join(names, ", "))
		}
	}
	add("the databases", u.Databases)
	add("the replication slots", u.Slots)
	add("changes to the extensions' tables", u.Tables)
	add("the invalid indexes", u.Indexes)
	if len(lost) == 0 {
		return found
	}
	return append(found, topology.Finding{
		Code: "not_replicated", Detail: "a failover would lose " + strings.Join(lost, "; "), Remedy: "docs/roles.md#what-a-failover-loses",
	})
}

// BeforeFailover grades a finding that says what the primary's successor would lack. It is empty for any other.
func BeforeFailover(code string) Severity {
	return map[string]Severity{"roles_differ": Warning, "large_objects": Warning, "local_roles_differ": Info, "not_replicated": Info}[code]
}

func beforeFailover(n topology.NodeState, found []topology.Finding) (out []Finding) {
	for _, f := range found {
		if severity := BeforeFailover(f.Code); severity != "" {
			out = append(out, ofNode(n, severity, f)...)
		}
	}
	return out
}
