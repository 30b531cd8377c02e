package health

import (
	"slices"
	"strings"

	"healer/internal/codes"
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
	// OnTemporary are the objects that use a session's temporary table, type or function, which no other node has.
	OnTemporary []string `json:"on_temporary"`
	// FromOIDs are the generated columns that use tableoid, which differs between nodes.
	FromOIDs []string `json:"from_oids"`
	// OIDsBehind are the nodes that could give a new large object the OID of one of the primary's.
	OIDsBehind []string `json:"-"`
}

// Findings says what a failover would lose. accepted is primary.may_lose_large_objects.
func (u Unreplicated) Findings(accepted bool) (found []topology.Finding) {
	found = u.irreproducible()
	var lost []string
	switch {
	case !u.LargeObjects:
	case !accepted:
		found = append(found, codes.New("large_objects").
			Remedy("move them to bytea columns; or accept that with primary: {may_lose_large_objects: true}").
			Findingf("a failover would lose this node's large objects, which logical replication does not copy"))
	case len(u.OIDsBehind) > 0:
		found = append(found, codes.New("large_objects").
			Remedy("wait while agents advance the OID counters; they need ddl_triggers, "+
				"installed by this version of healer grants").
			Findingf("after a failover, %s could reuse the OIDs of this node's large objects",
				strings.Join(u.OIDsBehind, " or ")))
	default:
		lost = append(lost, "large objects")
	}
	lost = slices.Concat(lost, listed("the databases", u.Databases), listed("the replication slots", u.Slots), listed("changes to the extensions' tables", u.Tables))
	if len(lost) == 0 {
		return found
	}
	return append(found, codes.New("not_replicated").Findingf("a failover would lose %s", strings.Join(lost, "; ")))
}

// irreproducible reports what makes the other nodes' schemas or rows differ from the primary's for as long as it exists.
func (u Unreplicated) irreproducible() []topology.Finding {
	all := slices.Concat(listed("the invalid indexes", u.Indexes), listed("the objects that depend on temporary ones:", u.OnTemporary),
		listed("the values of the generated columns that use tableoid:", u.FromOIDs))
	if len(all) == 0 {
		return nil
	}
	return []topology.Finding{codes.New("not_reproducible").
		Findingf("no other node can reproduce %s", strings.Join(all, "; "))}
}

// listed returns one phrase with the names, or none if there are no names.
func listed(what string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	return []string{what + " " + strings.Join(names, ", ")}
}

// BeforeFailover grades a finding that says what the primary's successor would lack. It is empty for any other.
func BeforeFailover(code string) Severity {
	return map[string]Severity{
		"roles_differ": Warning, "large_objects": Warning, "not_reproducible": Warning, "local_roles_differ": Info, "not_replicated": Info,
	}[code]
}

func beforeFailover(n topology.NodeState, found []topology.Finding) (out []Finding) {
	for _, f := range found {
		if severity := BeforeFailover(f.Code); severity != "" {
			out = append(out, ofNode(n, severity, f)...)
		}
	}
	return out
}
