// Package workflowtest provides the test mesh on which each kind of plan is tested.
package workflowtest

import (
	"context"
	"fmt"
	"log/slog"
	"testing"

	"healer/config"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/lab/localpg"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/postgres/native"
	"healer/topology"
)

// Lab is a mesh of three nodes with one table.
type Lab struct {
	pgtest.Lab

	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Repairs *repairs.Gate
}

// New makes a Lab.
func New(ctx context.Context, t *testing.T) Lab { return With(ctx, t, localpg.Options{}) }

// With is New with options for the mesh.
func With(ctx context.Context, t *testing.T, o localpg.Options) Lab {
	return At(ctx, t, o, (*localpg.Server).DSN)
}

// At reaches each server by that connection string.
func At(ctx context.Context, t *testing.T, o localpg.Options, dsn func(*localpg.Server) string) Lab {
	o.Nodes, o.Schema = 3, append(o.Schema, `create table t (id int primary key, v text)`)
	l := Lab{Lab: pgtest.NewLab(t, o), Config: new(config.Defaults())}
	l.Config.Cluster = "app"
	all := map[string]*postgres.Server{}
	for _, n := range l.Mesh.Names() {
		s, err := postgres.Open(n, dsn(l.Mesh.Node(n)))
		l.Must(err)
		t.Cleanup(s.Close)
		all[n] = s
	}
	l.Servers = all
	l.Engine = native.New(engine.Options{Cluster: "app", Servers: all, Log: slog.New(slog.DiscardHandler)})
	t.Cleanup(l.Engine.Close)
	for _, n := range l.Mesh.Names() {
		l.Exec(n, `select pg_create_logical_replication_slot(`+postgres.Literal(topology.HistorySlotName("app", n))+`, 'pgoutput')`)
		trail, err := l.Engine.Trail(ctx, n)
		l.Must(err)
		l.Must(l.Engine.MarkHistory(ctx, n, trail.Now))
	}
	l.Repairs = repairs.ForCommand(l.Config, l.Engine, all)
	l.Repairs.Store().Dir = t.TempDir()
	return l
}

// DeleteBeforeInsert has n3 receive the deletion of a row before the row itself, and n2 write the
// row again. In between n3 runs some SQL.
func (l Lab) DeleteBeforeInsert(ctx context.Context, between ...string) {
	l.Exec("n3", `alter subscription sub_n3_from_n1 disable`)
	l.Exec("n1", `insert into t values (1, 'n1'), (2, 'n1')`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n2"))
	l.Exec("n2", `delete from t where id = 1`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n2", "n3"))
	for _, sql := range between {
		l.Exec("n3", sql)
	}
	l.Exec("n3", `alter subscription sub_n3_from_n1 enable`)
	l.Must(l.Mesh.WaitCaughtUp(ctx, "n1", "n3"))
	l.Exec("n2", `insert into t values (1, 'n2')`)
}

// HideProvider has an observation not know the provider of the reader's subscription, as when its worker
// was never seen at work.
func HideProvider(obs topology.Observation, provider, reader string) {
	slot := ""
	for _, n := range obs.Nodes {
		for i, s := range n.Subscriptions {
			if n.Name == reader && s.Provider == provider {
				slot, n.Subscriptions[i].Provider = s.Slot, ""
			}
		}
	}
	for _, n := range obs.Nodes {
		for i, s := range n.Slots {
			if n.Name == provider && s.Name == slot {
				n.Slots[i].Kind, n.Slots[i].To = topology.SlotForeign, ""
			}
		}
	}
}

// Rows are rows of the lab's table.
func Rows(ids ...string) mark.Rows {
	rows := mark.Rows{Table: topology.TableName{Schema: "public", Name: "t"}, Columns: []string{"id"}}
	for _, id := range ids {
		rows.Keys = append(rows.Keys, []string{id})
	}
	return rows
}

// Silently runs SQL on one node that no other hears of, as if another node had written it.
func (l Lab) Silently(node, sql string) {
	l.Exec(node, `select pg_replication_origin_create('stranger')`)
	l.Exec(node, fmt.Sprintf(`select pg_replication_origin_session_setup('stranger'); %s; select pg_replication_origin_session_reset()`, sql))
	l.Exec(node, `select pg_replication_origin_drop('stranger')`)
}

// NothingOwed checks that no record of a pending comparison is left on the servers.
func (l Lab) NothingOwed(ctx context.Context, t *testing.T) {
	t.Helper()
	for _, n := range l.Mesh.Names() {
		if left := l.Engine.Observe(ctx, n).Owed; len(left) > 0 {
			t.Errorf("%s is left with %+v", n, left)
		}
	}
}

// Arrives waits until a node has applied what another has committed.
func (l Lab) Arrives(ctx context.Context, from, to string) {
	l.Must(l.Engine.Barrier(ctx, []engine.Pair{{From: from, To: to}}))
}

// Have checks the rows of a node.
func (l Lab) Have(ctx context.Context, t *testing.T, node, want string) {
	t.Helper()
	got, err := localpg.Value[string](ctx, l.Mesh.Node(node), `select string_agg(id || v, ' ' order by id) from t`)
	l.Must(err)
	if got != want {
		t.Errorf("%s has %q, want %q", node, got, want)
	}
}

// Parts are those of a run of a plan with these nodes lost, which has just observed the others through e.
func (l Lab) Parts(ctx context.Context, e step.Engine, lost ...string) (*gap.Replayer, *wait.Waiter) {
	nodes := step.NewNodes(e, step.Options{
		Servers: step.Servers(l.Servers), Lost: func() []string { return lost }, Log: slog.New(slog.DiscardHandler),
		Repair: l.Repairs.Begin(repairs.Purpose{Work: permit.Recovery}),
	}, topology.Observation{})
	waiter := wait.New(l.Engine, nodes, linkheal.NewResolver(l.Engine, nodes))
	_, err := waiter.Refresh(ctx)
	l.Must(err)
	return gap.New(l.Engine, nodes, gap.Options{}), waiter
}
