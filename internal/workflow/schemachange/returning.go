package schemachange

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/carry/replay"
	"healer/internal/workflow/linkheal"
	"healer/planner"
	"healer/postgres/mark"
	"healer/topology"
)

// ConvertUnsent prepares the delivery of a returned node's unsent transactions, so that a value from before a conversion
// reaches no client elsewhere. catchUp waits until the node has applied the others' transactions: it has then converted
// its own rows. The options are empty if it has missed no migration.
func (r *Run) ConvertUnsent(ctx context.Context, node string, catchUp func()) (o linkheal.Options, _ error) {
	all, err := r.allMarks(ctx)
	missed := len(conversions(all)[node]) > 0
	for _, marks := range all {
		missed = missed || slices.ContainsFunc(marks, func(m mark.Schema) bool {
			return m.Peer == node && (r.Config.Schema.Triggers || m.Meaning.Evidence == converted)
		})
	}
	if err != nil || !missed {
		return o, err
	}
	catchUp()
	all, err = r.allMarks(ctx)
	if err != nil {
		return o, err
	}
	o = linkheal.Options{Migrated: true, Converted: conversions(all)}
	return o, r.reportLateRows(ctx, marksOfNodes{node: all[node]})
}

// conversions returns the columns that each node has converted by a recorded statement, and whose late rows are unchecked.
func conversions(all marksOfNodes) map[string][]replay.Converted {
	out := map[string][]replay.Converted{}
	for node, marks := range all {
		for _, m := range marks {
			if made, _ := recordOf(m); m.Meaning.Evidence == converted && m.Peer == m.Author {
				out[node] = append(out[node], replay.Converted{Table: m.Table, Column: m.Column, At: made.at})
			}
		}
	}
	return out
}

// checkNobodyReturned asks for a new plan once a node is no longer fenced. Its links may need that plan, and the
// others wait for them.
func (r *Run) checkNobodyReturned(now topology.Observation) error {
	before, after := planner.World{Observation: r.nodes.Observation()}, planner.World{Observation: now}
	for _, node := range r.Config.Names() {
		if before.Fenced(node) && !after.Fenced(node) {
			return codes.New("schema_changed").Conflict().
				Errorf("%s has rejoined during the schema change; agents continue with that node by themselves", node)
		}
	}
	return nil
}
