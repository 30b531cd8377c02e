package upkeep

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/facts"
	"healer/internal/agent/periodic"
	"healer/internal/agent/schedule"
	"healer/internal/data/migration/drift"
	"healer/internal/data/migration/journal"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

const (
	// triggersTurn is how long Keep gives tables their triggers before it goes on with a new observation and new orders.
	triggersTurn = 20 * time.Second
	// TriggersLimit is the timeout for Keep, which lists the tables before and after its turn.
	TriggersLimit = 3 * triggersTurn
)

// Triggers installs or disables the event triggers that record schema changes, according to the configuration file.
type Triggers struct {
	Config  *config.Config
	Servers map[string]*postgres.Server
	Log     *slog.Logger
	Schemas *drift.Watcher
	Table   *schedule.Table
	// Primary returns the current primary; empty if there is none.
	Primary func() string
	// FailsToRecord reports whether a node was last seen not to record.
	FailsToRecord func(node string) bool
	// Acts reports whether this agent runs the plans of the cluster.
	Acts func() bool
}

// Allowed is the condition of Keep.
func (t *Triggers) Allowed(w planner.World) bool {
	t.hurried(w) // every agent asks, so that its timer is up to date when it comes to act
	return t.Acts() && w.Orders.Policy.Mode != planner.ModeObserve && len(w.Orders.Paused) == 0
}

// hurried reports whether the servers' time is better left to a recovery.
func (t *Triggers) hurried(w planner.World) bool {
	unreachable := slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool { return !n.Reachable })
	return t.Table.Yields(schedule.TriggerCheck, schedule.UnreachableNode, unreachable, w.Now)
}

// Keep sets the triggers up on all nodes.
func (t *Triggers) Keep(ctx context.Context, w planner.World) error {
	m := schemachange.Journal(t.Config, t.Servers, w.Observation)
	m.Primary = t.Primary()
	m.Settings.Record = m.Settings.Record && w.Orders.Policy.Mode == planner.ModeAuto
	m.Turn = triggersTurn
	m.Hurried = t.hurried(w)
	switch changed, err := m.Connect(ctx); {
	case errors.Is(err, journal.ErrUnfinished):
		return periodic.ErrUnsettled
	case err != nil:
		return err
	case !changed:
	case m.Settings.Record && !journal.Recordable(m.Nodes):
		t.Log.Warn("the event triggers do not record schema changes, " +
			"because a node's PostgreSQL version cannot apply them safely; healer doctor names the version to install")
	default:
		t.Log.Info("the event triggers now match the configuration file", "recording", m.Settings.Record)
	}
	if m.Hurried {
		return periodic.ErrUnsettled
	}
	return nil
}

// Summary changes whenever Keep may have something to do. If migrations are recorded, that includes each schema change,
// because a new table may need something of the apply workers.
func (t *Triggers) Summary(w planner.World) string {
	signs := map[string]string{}
	for node, s := range t.Schemas.Latest() {
		if s != nil && t.Config.Schema.Triggers {
			signs[node] = s.Sign
		}
	}
	failing := slices.ContainsFunc(w.Observation.Names(), t.FailsToRecord)
	return fmt.Sprint(facts.SubscriptionSummary(w.Observation), signs, t.Primary(), failing)
}
