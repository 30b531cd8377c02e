package health

import (
	"healer/internal/codes"
	"healer/topology"
)

// schemas checks that a node has the same schema as the others, and does not write to tables that are not replicated.
func schemas(f Facts, n topology.NodeState) []Finding {
	return ofNode(n, Warning, f.Schemas.Findings(n.Name)...)
}

func schemasUnread(f Facts) []Finding {
	if f.SchemasErr == nil {
		return nil
	}
	return []Finding{codes.New("not_asked").Remedy("healer schema diff").
		Reportf(Info, "cannot compare the schemas of the nodes: %s", f.SchemasErr)}
}
