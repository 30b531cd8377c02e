package workload_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/workload"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
)

// site is a mesh without agents, with as much of a world as chores need.
type site struct {
	fault.World
	*workload.Workload

	mesh *localpg.Mesh
}

func (s site) Nodes() []string { return s.mesh.Names() }

func (s site) SQL(node string) fault.Database { return database{s.mesh.Node(node)} }

type database struct{ on *localpg.Server }

func (d database) Exec(ctx context.Context, sql string) error {
	_, err := d.on.Exec(ctx, sql)
	return err
}

func (d database) Texts(ctx context.Context, sql string) ([]string, error) {
	return localpg.Rows(ctx, d.on, pgx.RowTo[string], sql)
}

// everywhere checks a condition on each node.
func (s site) everywhere(t *testing.T, condition string) {
	t.Helper()
	for _, n := range s.mesh.Nodes() {
		pgtest.Eventually(t, limit, condition, func() error {
			holds, err := localpg.Value[bool](t.Context(), n, `select `+condition)
			if err == nil && !holds {
				err = fmt.Errorf("not on %s", n.Name())
			}
			return err
		})
	}
}

// chores does each kind of work while the clients write, and looks for its effect.
func (s site) chores(t *testing.T) (made []history.FaultRecord) {
	t.Helper()
	const class = ` from pg_class where oid = 'healer_chaos.item'::regclass`
	const loaded = ` from healer_chaos.item where pad = tx`
	for _, c := range []struct {
		fault.Fault

		effect string
	}{
		{fault.Fault{Kind: fault.BulkLoad, Node: "n1"}, `count(*) >= 950` + loaded},
		{fault.Fault{Kind: fault.Purge, Node: "n1"}, `count(*) between 200 and 500` + loaded},
		{fault.Fault{Kind: fault.VacuumFreeze}, `age(relfrozenxid) < age(xmin)` + class},
		{fault.Fault{Kind: fault.VacuumFull}, `relfilenode <> oid` + class},
		{fault.Fault{Kind: fault.TableRewrite, Hidden: true}, `bool_and(pg_typeof(v)::text = 'integer' and xmin <> (select xmin` + class + `))` + loaded},
		{fault.Fault{Kind: fault.ColumnDrop}, `not to_jsonb(i) ? 'note' from healer_chaos.item i limit 1`},
		{fault.Fault{Kind: fault.ColumnRename}, `count(v_new) > 0` + loaded},
		{fault.Fault{Kind: fault.TableRename}, `count(*) > 0 from healer_chaos.item_new`},
	} {
		pgtest.Eventually(t, limit, c.String(), func() error { // on a busy machine it may be put off
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			a, err := fault.Inject(ctx, s, c.Fault)
			made = append(made, history.FaultRecord{Kind: string(c.Kind), Rewritten: a.Rewritten})
			return errors.Join(err, a.Heal(ctx))
		})
		s.everywhere(t, c.effect)
	}
	return made
}

// lagging checks that no migration begins while n2, which is down, lacks writes.
func (s site) lagging(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	a, err := fault.Inject(ctx, s, fault.Fault{Kind: fault.TableRename})
	if !errors.Is(err, fault.ErrMoot) {
		t.Fatalf("a rename while a node lags: %v", err)
	}
	if err := a.Heal(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// revert checks that the clients have followed the migrations, and takes these back.
func (s site) revert(t *testing.T, r workload.Record) {
	t.Helper()
	for _, x := range r.Transactions {
		if strings.Contains(x.Error, "SQLSTATE 42") {
			t.Errorf("%s: %s", x.ID, x.Error)
		}
	}
	for _, n := range s.Nodes() {
		if err := s.mesh.Exec(t.Context(), n, workload.Revert); err != nil {
			t.Fatal(err)
		}
	}
	s.everywhere(t, `count(note) = count(v) from healer_chaos.item`)
}
