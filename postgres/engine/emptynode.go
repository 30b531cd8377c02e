package engine

import (
	"slices"

	"healer/internal/codes"
	"healer/topology"
)

// correctEmptyNodes corrects the engine of an empty server in a mesh that uses pglogical or Spock. Judged by its own catalogs,
// the server appears to use native replication, and would be given remedies that do not work in this mesh.
func (e *Engine) correctEmptyNodes(o topology.Observation) {
	replicates := func(engine string) bool {
		return slices.ContainsFunc(o.Nodes, func(n topology.NodeState) bool { return n.Engine == engine && len(n.Subscriptions) > 0 })
	}
	used := slices.IndexFunc(e.dialects, func(d Dialect) bool { return replicates(d.Name()) })
	if used < 0 || replicates("") {
		return
	}
	d := e.dialects[used]
	for i, n := range o.Nodes {
		if n.Reachable && n.Engine == "" {
			o.Nodes[i].Engine, o.Nodes[i].Findings = d.Name(), []topology.Finding{missingExtension(d)}
		}
	}
}

func missingExtension(d Dialect) topology.Finding {
	return codes.New("engine_missing").Unready(true).
		Remedyf("if the server is new: CREATE EXTENSION %s, and add the node as the documentation of %s describes; "+
			"otherwise correct dsn or engine in the configuration file", d.Extension(), d.Extension()).
		Findingf("the database has no extension %s", d.Extension())
}
