package health

import (
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/sequences"
	"healer/internal/subtables"
	"healer/postgres"
	"healer/topology"
)

// KeylessTable is a published table that has no usable replica identity: it is NOTHING, or its index is missing or deferrable.
type KeylessTable struct {
	Table    string `json:"table"`
	Identity string `json:"identity"`
}

// PartialPublication is a publication that omits some kinds of changes. LeavesOut names them as the option publish does.
type PartialPublication struct {
	Publication string `json:"publication"`
	LeavesOut   string `json:"leaves_out"`
}

// unreceivedTables checks that each of the node's subscriptions receives every table.
func unreceivedTables(f Facts, n topology.NodeState) []Finding {
	return ofNode(n, Warning, subtables.FindingsOf(n.Name, f.Unreceived)...)
}

func replicaIdentities(f Facts, n topology.NodeState) (out []Finding) {
	for _, k := range f.Servers[n.Name].Keyless {
		key := "add a primary key that is not deferrable (in place of one that is)"
		if k.Identity != "default" {
			key = "ALTER TABLE " + k.Table + " REPLICA IDENTITY DEFAULT once it has a primary key"
		}
		out = append(out, codes.New("no_key").On(n.Name).
			Remedyf("%s, or ALTER TABLE %s REPLICA IDENTITY FULL", key, k.Table).
			Reportf(Warning, "table %s is published without a usable key (replica identity %s): "+
				"PostgreSQL refuses its UPDATEs and DELETEs", k.Table, k.Identity))
	}
	return out
}

func partialPublications(f Facts, n topology.NodeState) (out []Finding) {
	for _, pub := range f.Servers[n.Name].Partial {
		if !subscribed(f, n.Name, pub.Publication) {
			continue
		}
		out = append(out, codes.New("published_in_part").On(n.Name).
			Remedyf("ALTER PUBLICATION %s SET (publish = 'insert, update, delete, truncate')",
				postgres.Ident(pub.Publication)).
			Reportf(Warning, "publication %s does not publish %s: those changes make the nodes differ, and the "+
				"comparison after a recovery would then delete or restore rows", pub.Publication, pub.LeavesOut))
	}
	return out
}

// subscribed reports whether another node subscribes to the publication.
func subscribed(f Facts, node, publication string) bool {
	return slices.ContainsFunc(f.Observation.Nodes, func(n topology.NodeState) bool {
		sub, ok := n.From(node)
		return ok && slices.Contains(sub.Publications, publication)
	})
}

func sharedSequences(f Facts) (out []Finding) {
	for _, c := range f.SharedSequences {
		out = append(out, codes.New("sequence_shared").Remedy(strings.Join(sequences.Remedy(c), "\n")).
			Reportf(Warning, "sequence %s generates the same values on %s and %s: if both nodes insert rows, "+
				"their keys collide", c.Sequence, c.Nodes[0], c.Nodes[1]))
	}
	return out
}

// forcedRowSecurity reports tables with FORCE ROW LEVEL SECURITY. Healer must see and write every row, and having the owner's
// privileges is then not enough.
func forcedRowSecurity(f Facts, n topology.NodeState) []Finding {
	s := f.Servers[n.Name]
	if len(s.RowSecurity) == 0 {
		return nil
	}
	return []Finding{codes.New("row_security").On(n.Name).Remedyf("ALTER ROLE %s BYPASSRLS", postgres.Ident(s.Role)).
		Reportf(Blocking, "FORCE ROW LEVEL SECURITY hides rows from role %s, "+
			"so Healer can neither replay nor compare these tables: %s", s.Role, strings.Join(s.RowSecurity, ", "))}
}
