package rowsync

import (
	"context"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/topology"
)

// Overwritten returns the Scope of rows whose last write may no longer be on any node, so that they are wrong even if all
// nodes agree; see bykey.RestoreOverwritten. on is the same as for Rows. The scope does nothing without Options.Repair, and
// needs Options.Found.
func Overwritten(on func(topology.TableName) []string, rows bykey.Overwritten) Scope {
	return overwrittenRows{someRows{on, []bykey.RowSet{rows.RowSet}}, rows}
}

type overwrittenRows struct {
	some someRows
	rows bykey.Overwritten
}

func (s overwrittenRows) compare(ctx context.Context, g *mesh.Group, m Mode) (Outcome, error) {
	peers, release, err := peersOf(ctx, g, m.Permit)
	defer release()
	if err != nil || !m.Repair {
		return Outcome{}, err
	}
	found, err := bykey.RestoreOverwritten(ctx, s.some.having(peers), s.rows, m.policy())
	for _, row := range found {
		m.Found(s.rows.RowSet, row)
	}
	return Outcome{Rows: int64(len(s.rows.Keys))}, err
}
