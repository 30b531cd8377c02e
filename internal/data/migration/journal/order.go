package journal

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/topology"
)

// CodeUnordered is the code for tables whose changes can overtake each other.
const CodeUnordered = "rows_unordered"

// lockedAtOnce limits the tables that get their triggers in one transaction, because their clients wait for it.
const lockedAtOnce = 20

// origins returns the value of Settings.Origins. What was known of an unreachable node stays.
func (m Mesh) origins(states []State) map[int]map[string]string {
	outdated := slices.ContainsFunc(states, func(s State) bool { return !s.CanOrder })
	if !m.Ordered || outdated || len(m.Settings.Withheld) > 0 {
		return nil
	}
	all := map[int]map[string]string{}
	for _, n := range m.Nodes {
		place := m.Settings.Nodes[n.Name]
		all[place] = map[string]string{}
		for _, peer := range m.Nodes {
			if sub, reads := n.From(peer.Name); reads {
				all[place][peer.Name] = sub.Origin
			}
		}
		for _, s := range states {
			if known := s.Settings.Origins[place]; known != nil && !n.Reachable {
				all[place] = known
			}
		}
	}
	return all
}

// Table is one whose triggers for the order of rows are not as they should be.
type Table struct {
	ID   uint32
	Name string
}

// Misordered returns such tables of a node that CanOrder.
func Misordered(ctx context.Context, s *postgres.Server, ordered bool) (tables []Table, err error) {
	err = s.JSON(ctx, &tables, `SELECT coalesce(jsonb_agg(jsonb_build_object('id', t::oid::bigint, 'name', t)), '[]')
		FROM healer_ddl.misordered($1) t`, ordered)
	return tables, err
}

// orderTables creates or drops the triggers that keep rows in order.
func (m Mesh) orderTables(ctx context.Context, nodes []topology.NodeState, states []State) error {
	return parallel.Each(nodes, func(i int, n topology.NodeState) error {
		if !states[i].CanOrder {
			return nil
		}
		return orderTables(ctx, m.Servers[n.Name], m.Settings.Origins != nil)
	})
}

// orderTables goes on for as long as it gets the lock of another table.
func orderTables(ctx context.Context, s *postgres.Server, ordered bool) error {
	for before := 0; ; {
		tables, err := Misordered(ctx, s, ordered)
		if err != nil || len(tables) == 0 {
			return err
		}
		if len(tables) == before {
			return codes.New(CodeUnordered).On(s.Name()).Transient().
				Remedy("end the long transactions on that table; agents try again by themselves").
				Errorf("cannot lock %s to change the triggers that keep its rows in order", tables[0].Name)
		}
		before = len(tables)
		var calls []call
		for batch := range slices.Chunk(tables, lockedAtOnce) {
			var ids []uint32
			for _, t := range batch {
				ids = append(ids, t.ID)
			}
			calls = append(calls, call{"SELECT healer_ddl.order_tables($1::bigint[]::oid[], $2, true)", []any{ids, ordered}})
		}
		if err := run(ctx, s, calls); err != nil {
			return err
		}
	}
}
