package agent

import (
	"context"
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/schedule"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/compare/verification"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	logs "healer/internal/data/server/history"
	"healer/internal/health/constraints"
	"healer/internal/health/delivery"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/topology"
)

// watches check the results of replication for the agent's own node: that changes arrive, and that no constraint is violated.
// They always run, regardless of the configuration, except on a witness, where they are nil.
type watches struct {
	constraints *constraints.Watch
	delivery    *delivery.Watch
}

func (c *comparer) openWatches(o *observer) {
	if c.witness {
		return
	}
	observed := func() (*mesh.Group, bool) {
		obs, obstacle := o.comparable()
		return mesh.New(c.engine, c.servers).Group(obs), obstacle == ""
	}
	c.watches = watches{c.watchConstraints(o, observed), c.watchDelivery(o, observed)}
}

func (c *comparer) watchConstraints(o *observer, observed func() (*mesh.Group, bool)) *constraints.Watch {
	opts := constraints.Options{
		Server: c.servers[c.node], Followed: c.comparedContinuously, Report: o.facts.shared.from("constraints"), Log: c.log.With("component", "constraints"),
		Mesh: func() (*mesh.Group, bool) {
			g, comparing := observed()
			copying := slices.ContainsFunc(g.Nodes, subtables.Copying)
			return g, comparing && !o.table.Yields(schedule.ConstraintCheck, schedule.InitialCopy, copying, time.Now())
		},
		Replicated: func(ctx context.Context) ([]topology.TableName, error) { return c.engine.Received(ctx, c.node) },
	}
	opts.Save = openStateFile(c, "constraints.json", &opts.Saved)
	return constraints.New(opts)
}

func (c *comparer) watchDelivery(o *observer, observed func() (*mesh.Group, bool)) *delivery.Watch {
	once := &verification.Once{Cluster: c.cfg.Cluster, Mesh: c.comparedMesh(o), Repair: c.cfg.Verification.Repair == config.RepairRows}
	opts := delivery.Options{
		Server: c.servers[c.node], Mesh: observed, Catalogs: o.view.catalogs.Load, Replicas: c.engine.Replicas, Compare: once.Compare,
		Migrating:  func() bool { return o.yieldsToSchemaChange(schedule.DeliveryReport) },
		Unreceived: func() []subtables.Unreceived { return o.facts.of(o.last()).Unreceived },
		History:    logs.Open(c.engine, c.servers[c.node], c.node),
		Permit:     func() rowsync.Permit { return c.repairs.Begin(repairs.Purpose{Work: permit.Drift}) },
		Report:     o.facts.shared.from("delivery"), Log: c.log.With("component", "delivery"),
	}
	opts.Save = openStateFile(c, "delivery.json", &opts.Saved)
	return delivery.New(opts)
}

// comparedContinuously reports whether the continuous comparison covers a table, so that the rows written to it reach
// checkCompared.
func (c *comparer) comparedContinuously(table topology.TableName) bool {
	if c.verifier == nil {
		return false
	}
	s := c.verifier.State()
	return s.Left[table] == "" && !s.Until.IsZero()
}

func (c *comparer) checkCompared(_ context.Context, _ *mesh.Group, sets []bykey.RowSet) error {
	for _, set := range sets {
		c.watches.constraints.Written(set)
	}
	return nil
}

// scheduleFullCheck has a whole table compared and its constraints checked, because it is unknown which of its rows were
// written.
func (c *comparer) scheduleFullCheck(table topology.TableName, why string) {
	c.whole.Owe(table, why)
	c.watches.constraints.Unknown(table)
}

// keylessSQL selects the published tables whose rows can be updated although they have no primary key.
const keylessSQL = `SELECT coalesce(jsonb_agg(DISTINCT jsonb_build_object('schema', n.nspname, 'name', c.relname)), '[]')
	FROM pg_publication p, pg_get_publication_tables(p.pubname::text) t
	JOIN pg_class c ON c.oid = t.relid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE (c.relreplident = 'f' OR c.relkind = 'p') AND n.nspname <> 'healer_ddl'
		AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)`

// compareKeyless has those tables compared in full after changes have overtaken others. No other comparison would
// report their rows.
func (c *comparer) compareKeyless(ctx context.Context) error {
	if c.whole == nil {
		return nil
	}
	var tables []topology.TableName
	err := c.servers[c.node].JSON(ctx, &tables, keylessSQL)
	for _, table := range tables {
		c.whole.Owe(table, "it has no key, and changes were applied out of order")
	}
	if len(tables) > 0 {
		c.whole.Retry()
	}
	return err
}

func (c *comparer) startWatches(ctx context.Context) {
	if !c.witness {
		c.background.Go(func() { c.watches.constraints.Run(ctx) })
		c.background.Go(func() { c.watches.delivery.Run(ctx) })
	}
}

// comparedMesh gives the comparisons their access to the nodes.
func (c *comparer) comparedMesh(o *observer) verification.Mesh {
	m := verification.Mesh{Engine: c.engine, Repairs: c.repairs, Servers: map[string]verification.Server{}, Last: o.comparable, Fresh: o.comparableNow}
	m.Flows, m.Sound = o.lags.flows, o.inMesh
	for name, s := range c.servers {
		m.Servers[name] = s
	}
	return m
}
