package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/topology"
)

// A recovery ends although some rows cannot be repaired, because an open gap would hold up the recovery slots, the
// repairs of all other tables, and the lost node's return.

// withUnrepaired adds to the result of the step verify why rows still differ, and the figure by which the executor
// calls the recovery incomplete.
func (r *Run) withUnrepaired(res executor.Result) executor.Result {
	if r.unrepaired != nil {
		res.Evidence += "; " + r.unrepaired.Error()
		res.Figures["unrepaired"] = 1
	}
	return res
}

// postponeDiffering leaves the tables in which rows still differ to later comparisons. If a table's conversion is
// waiting for the lost node, so do its undecided rows: only that node's WAL shows which are still to be converted.
func (r *Run) postponeDiffering(ctx context.Context, p planner.Plan, of []topology.TableName, res rowsync.Outcome) error {
	found := map[string]rowsync.Table{}
	for _, t := range res.Report.Tables {
		found[t.Table] = t
	}
	for _, table := range of {
		t := found[table.String()]
		var err error
		switch left := t.Differing - t.Repaired + t.Unsettled; {
		case t.Problem != "":
			err = r.postpone(ctx, p, res.Err(), table)
		case left == 0:
		case left == t.Undecided && r.awaitsConversion(ctx, p, table):
			err = step.MarkUnsent(r.engine, p)(ctx, bykey.RowSet{Table: table, Whole: true})
		default:
			err = r.postpone(ctx, p, res.Err(), table)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// postponeUnchecked leaves tables that are replicated only in part to the later comparison, which applies their filters.
func (r *Run) postponeUnchecked(ctx context.Context, p planner.Plan, touched []*keyset.Touched) error {
	for _, keys := range touched {
		for _, table := range keys.Unchecked {
			why := fmt.Errorf("%s has yet to be compared: a migration has computed its rows, and only a part of them is replicated", table)
			if err := r.postpone(ctx, p, why, table); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *Run) awaitsConversion(ctx context.Context, p planner.Plan, table topology.TableName) bool {
	return slices.ContainsFunc(p.Survivors, func(node string) bool {
		shape, err := repairs.ReadShape(ctx, node, r.Servers[node], table)
		return err == nil && slices.Contains(shape.Awaits, p.Node)
	})
}

// postpone marks tables for a comparison with the laggards, which agents repeat and report until the rows are equal,
// and with the lost node, which does not get that comparison's repairs.
func (r *Run) postpone(ctx context.Context, p planner.Plan, why error, tables ...topology.TableName) error {
	r.unrepaired = cmp.Or(r.unrepaired, why)
	nodes := []string{p.Node}
	for _, l := range p.Lanes {
		nodes = append(nodes, l.Target)
	}
	for _, node := range nodes {
		others := slices.DeleteFunc(slices.Clone(p.Survivors), func(n string) bool { return n == node })
		for _, table := range tables {
			rows := bykey.RowSet{Table: table, Whole: true}
			if err := step.MarkForComparison(ctx, r.engine, others, node, rows); err != nil {
				return err
			}
		}
	}
	return nil
}

// refusedByServer reports whether a statement has failed and would fail again, as for a trigger or a privilege.
func refusedByServer(ctx context.Context, err error) bool {
	_, raised := errors.AsType[*pgconn.PgError](err)
	return raised && ctx.Err() == nil && topology.ClassOf(err) == topology.Permanent
}

func tablesOf(touched []*keyset.Touched) (names []topology.TableName) {
	for _, keys := range touched {
		names = append(names, keys.Names()...)
	}
	slices.SortFunc(names, topology.TableName.Compare)
	return slices.Compact(names)
}
