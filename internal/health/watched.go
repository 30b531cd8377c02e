package health

import (
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/topology"
)

// watched passes on what the node's agent has found by watching over time; see the packages constraints and delivery.
func watched(f Facts, n topology.NodeState) []Finding {
	return ofNode(n, Blocking, f.Watched[n.Name]...)
}

// watchedByAgent is like watched, but for a command, which gets the findings from the agent's status.
func watchedByAgent(f Facts, n topology.NodeState) (out []Finding) {
	for _, own := range f.Agents[n.Name].Nodes {
		if own.Name == n.Name {
			out = ofNode(n, Blocking, slices.DeleteFunc(slices.Clone(own.Findings), func(x topology.Finding) bool { return !codes.Critical(x.Code) })...)
			out = append(out, beforeFailover(n, own.Findings)...)
		}
	}
	return out
}

// withheldTables warns of tables that a publication omits, if agents have not reported them: they assume that such a table is
// replicated one way on purpose, or have not seen it.
func withheldTables(f Facts, n topology.NodeState) (out []Finding) {
	if slices.ContainsFunc(watchedByAgent(f, n), func(x Finding) bool { return x.Code == "table_withheld" }) {
		return nil
	}
	for _, o := range f.Offers {
		if tables := o.Faulty(f.Offers); o.From == n.Name && len(tables) > 0 {
			out = append(out, ofNode(n, Warning, o.Finding(tables))...)
		}
	}
	return out
}

// keyGrants checks that Healer's role can check foreign keys.
func keyGrants(f Facts, n topology.NodeState) []Finding {
	missing := f.Servers[n.Name].KeyGrants
	if len(missing) == 0 {
		return nil
	}
	return []Finding{codes.New("grant").On(n.Name).Remedy(strings.Join(missing, ";\n")).
		Reportf(Warning, "Healer's role lacks the privileges to check some foreign keys of replicated tables, "+
			"so it cannot find orphaned rows there, and refuses repairs that depend on those keys")}
}
