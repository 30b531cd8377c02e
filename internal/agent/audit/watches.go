package audit

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/observe"
	"healer/internal/agent/schedule"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/compare/verification"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/data/server/history"
	"healer/internal/health/constraints"
	"healer/internal/health/delivery"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/topology"
)

// observed returns the nodes, and whether their rows can be compared now.
func (a *Auditor) observed() (*mesh.Group, bool) {
	obs, obstacle := a.Comparable()
	return mesh.New(a.Engine, a.Servers).Group(obs), obstacle == ""
}

func (a *Auditor) watchConstraints() *constraints.Watch {
	opts := constraints.Options{
		Server: a.Servers[a.Node], Followed: a.comparedContinuously, Report: a.Findings.From("constraints"),
		Log: a.Log.With("component", "constraints"), Note: a.Note,
		Mesh: func() (*mesh.Group, bool) {
			g, comparing := a.observed()
			copying := slices.ContainsFunc(g.Nodes, subtables.Copying)
			return g, comparing && !a.Table.Yields(schedule.ConstraintCheck, schedule.InitialCopy, copying, time.Now())
		},
		Replicated: func(ctx context.Context) ([]topology.TableName, error) { return a.Engine.Received(ctx, a.Node) },
	}
	opts.Save = openStateFile(a, "constraints.json", &opts.Saved)
	return constraints.New(opts)
}

func (a *Auditor) watchDelivery() *delivery.Watch {
	once := &verification.Once{
		Cluster: a.Config.Cluster, Mesh: a.comparedMesh(), Repair: a.Config.Verification.Repair == config.RepairRows,
	}
	opts := delivery.Options{
		Server: a.Servers[a.Node], Mesh: a.observed, Catalogs: a.CatalogChanges, Replicas: a.Engine.Replicas,
		Compare:    once.Compare,
		Migrating:  func() bool { return a.Table.YieldsToSchemaChange(schedule.DeliveryReport, time.Now()) },
		Unreceived: func() []subtables.Unreceived { return a.Facts.Of(a.Snapshot()).Unreceived },
		History:    history.Open(a.Engine, a.Servers[a.Node], a.Node),
		Permit:     func() rowsync.Permit { return a.Repairs.Begin(repairs.Purpose{Work: permit.Drift}) },
		Report:     a.Findings.From("delivery"), Note: a.Note,
	}
	opts.Save = openStateFile(a, "delivery.json", &opts.Saved)
	return delivery.New(opts)
}

// comparedContinuously reports whether the continuous comparison covers a table, so that the rows written to it reach
// checkCompared.
func (a *Auditor) comparedContinuously(table topology.TableName) bool {
	if a.verifier == nil {
		return false
	}
	s := a.verifier.State()
	return s.Left[table] == "" && !s.Until.IsZero()
}

func (a *Auditor) checkCompared(_ context.Context, _ *mesh.Group, sets []bykey.RowSet) error {
	for _, set := range sets {
		a.constraints.Written(set)
	}
	return nil
}

// scheduleFullCheck has a whole table compared and its constraints checked, because it is unknown which of its rows
// were written.
func (a *Auditor) scheduleFullCheck(table topology.TableName, why string) {
	a.whole.Owe(table, why)
	a.constraints.Unknown(table)
}

// keylessSQL selects the published tables whose rows can be updated although they have no primary key, or a deferrable one.
const keylessSQL = `
	SELECT coalesce(jsonb_agg(DISTINCT jsonb_build_object('schema', n.nspname, 'name', c.relname)), '[]')
	FROM pg_publication p, pg_get_publication_tables(p.pubname::text) t
	JOIN pg_class c ON c.oid = t.relid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE (c.relreplident = 'f' OR c.relkind = 'p') AND n.nspname <> 'healer_ddl'
		AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary AND indimmediate)`

// CompareKeyless has those tables compared in full after changes have overtaken others. No other comparison would
// report their rows.
func (a *Auditor) CompareKeyless(ctx context.Context) error {
	if a.whole == nil {
		return nil
	}
	var tables []topology.TableName
	err := a.Servers[a.Node].JSON(ctx, &tables, keylessSQL)
	for _, table := range tables {
		a.whole.Owe(table, "it has no key, and changes were applied out of order")
	}
	if len(tables) > 0 {
		a.whole.Retry()
	}
	return err
}

// comparedMesh gives the comparisons their access to the nodes.
func (a *Auditor) comparedMesh() verification.Mesh {
	m := verification.Mesh{
		Engine: a.Engine, Repairs: a.Repairs, Servers: map[string]verification.Server{}, Last: a.Comparable,
		Fresh: a.comparableNow,
	}
	m.Flows = a.Lags.Flows
	m.Sound = func(node string) bool { return observe.TakesPart(a.Snapshot(), node) }
	for name, s := range a.Servers {
		m.Servers[name] = s
	}
	return m
}
