package journal

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/topology"
)

// CodeUnordered is the code for tables whose changes can overtake each other.
const CodeUnordered = "rows_unordered"

// ErrUnfinished says that Connect has given tables their triggers until its Turn was over, and has to be called again.
var ErrUnfinished = errors.New("the triggers of some tables are left for later")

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
	errs := parallel.Errors(nodes, func(i int, n topology.NodeState) error {
		switches := (states[i].Settings.Origins != nil) != (m.Settings.Origins != nil)
		if !states[i].CanOrder || m.Hurried && !switches {
			return nil
		}
		return m.orderTablesOn(ctx, m.Servers[n.Name])
	})
	if slices.Contains(errs, ErrUnfinished) {
		return ErrUnfinished
	}
	return cmp.Or(errs...)
}

// orderTablesOn goes on for as long as it gets the lock of another table, or until its turn is over. That begins when the
// tables are listed, so that some get their triggers however long the list takes.
func (m Mesh) orderTablesOn(ctx context.Context, s *postgres.Server) error {
	ordered := m.Settings.Origins != nil
	var began time.Time
	over := func() bool { return m.Turn > 0 && time.Since(began) > m.Turn }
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
		if before == 0 {
			began = time.Now()
		} else if over() {
			return ErrUnfinished
		}
		before = len(tables)
		for batch := range slices.Chunk(tables, lockedAtOnce) {
			if err := orderBatch(ctx, s, batch, ordered); err != nil {
				return err
			}
			if over() {
				break
			}
		}
	}
}

func orderBatch(ctx context.Context, s *postgres.Server, batch []Table, ordered bool) error {
	var ids []uint32
	for _, t := range batch {
		ids = append(ids, t.ID)
	}
	return run(ctx, s, []call{{"SELECT healer_ddl.order_tables($1::bigint[]::oid[], $2, true)", []any{ids, ordered}}})
}
