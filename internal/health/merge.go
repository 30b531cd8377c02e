package health

import (
	"fmt"
	"slices"

	"healer/config"
	"healer/internal/sql/schema"
	"healer/topology"
)

// mergeTables checks that the node has the tables of conflicts.merge.
func mergeTables(f Facts, n topology.NodeState) (out []Finding) {
	server, surveyed := f.Servers[n.Name]
	if !surveyed || server.Err != nil {
		return nil
	}
	for _, name := range f.Config.Merge {
		if !slices.ContainsFunc(server.Merge, func(t schema.Listed) bool { return t.As == name }) {
			out = append(out, Finding{
				Node: n.Name, Code: "merge_unknown", Severity: Warning, Detail: fmt.Sprintf("conflicts.merge names %s, but there is no such table", name), Remedy: spellTable,
			})
		}
	}
	return out
}

// mergeInEffect checks that conflicts.duplicates does not disable conflicts.merge.
func mergeInEffect(f Facts) []Finding {
	if len(f.Config.Merge) == 0 || f.Config.Duplicates != config.StopAtDuplicates {
		return nil
	}
	return []Finding{{Code: "merge_unused", Severity: Warning, Detail: "conflicts.merge is set, but conflicts.duplicates is stop", Remedy: "remove one of the two settings"}}
}
