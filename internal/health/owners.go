package health

import (
	"strings"

	"healer/topology"
)

// schemaRights checks that agents can carry schema changes to the node.
func schemaRights(f Facts, n topology.NodeState) []Finding {
	lacking := f.Servers[n.Name].SchemaGrants
	if len(lacking) == 0 {
		return nil
	}
	return []Finding{{
		Node: n.Name, Code: "schema_rights", Severity: Warning,
		Detail: "schema.heal is auto, but Healer's role cannot make schema changes here as the owners of the tables, or publish new tables",
		Remedy: strings.Join(lacking, "; "),
	}}
}

// readmitRights checks that agents can make the node's subscriptions anew when they readmit one of its peers.
func readmitRights(f Facts, n topology.NodeState) []Finding {
	why := f.Servers[n.Name].CannotSubscribe
	if why == nil {
		return nil
	}
	return []Finding{{
		Node: n.Name, Code: "readmit_rights", Severity: Warning, Remedy: why.Hint,
		Detail: "recovery.readmit is auto, but agents could not take back a promoted or restored node: " + why.Err.Error(),
	}}
}
