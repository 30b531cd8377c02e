package health

import (
	"slices"

	"healer/config"
	"healer/internal/codes"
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
			out = append(out, codes.New("merge_unknown").On(n.Name).Remedy(spellTable).
				Reportf(Warning, "conflicts.merge names %s, but there is no such table", name))
		}
	}
	return out
}

// mergeInEffect checks that conflicts.duplicates does not disable conflicts.merge.
func mergeInEffect(f Facts) []Finding {
	if len(f.Config.Merge) == 0 || f.Config.Duplicates != config.StopAtDuplicates {
		return nil
	}
	return []Finding{codes.New("merge_unused").
		Reportf(Warning, "conflicts.merge is set, but conflicts.duplicates is stop")}
}
