package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/data/migration/journal"
	"healer/internal/data/migration/tablelock"
	"healer/internal/primary/election"
	"healer/internal/workflow/schemachange"
	"healer/planner"
	"healer/topology"
)

// While the nodes, their subscriptions and their schemas are unchanged, the event triggers are checked every triggersChecked, or
// triggersRetried after a failure.
const (
	triggersRetried = 5 * time.Second
	triggersChecked = time.Minute
)

// keepTriggers installs or disables the event triggers that record schema changes, according to the configuration file. Only the
// agent that runs the cluster's plans does so.
func (d *schemaSync) keepTriggers(ctx context.Context) {
	var seen, reported string
	var again time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.observer.view.newer():
		}
		w := d.observer.last()
		now := subscriptionSummary(w.Observation) + d.schemaSummary() + d.runEnv.Primary()
		if !d.acts.Load() || w.Orders.Policy.Mode == planner.ModeObserve || len(w.Orders.Paused) > 0 || now == seen && time.Now().Before(again) {
			continue
		}
		m := schemachange.Journal(d.cfg, d.servers, w.Observation)
		m.Primary = d.runEnv.Primary()
		m.Settings.Record = m.Settings.Record && w.Orders.Policy.Mode == planner.ModeAuto
		limited, cancel := context.WithTimeout(ctx, checkLimit)
		changed, err := m.Connect(limited)
		cancel()
		seen, again = now, time.Now().Add(triggersChecked)
		switch {
		case err != nil:
			again = time.Now().Add(triggersRetried)
			if err.Error() != reported && ctx.Err() == nil {
				d.log.Warn("cannot set up the event triggers completely; healer doctor says what that affects", "error", err)
			}
			reported = err.Error()
		case changed && m.Settings.Record && !journal.Recordable(m.Nodes):
			reported = ""
			d.log.Warn("the event triggers do not record schema changes, " +
				"because a node's PostgreSQL version cannot apply them safely; healer doctor names the version to install")
		case changed:
			reported = ""
			d.log.Info("the event triggers now match the configuration file", "recording", m.Settings.Record)
		}
	}
}

// serveLocks locks tables on the other nodes for the migrations of any node. It does so even during a pause, because it
// changes nothing, and acts only when a client asks.
func (d *schemaSync) serveLocks(ctx context.Context, ballots func() election.View) {
	if !d.cfg.Schema.Triggers || d.onlyPrimaryWrites() {
		return
	}
	tablelock.Service{
		Self: d.node, Servers: d.servers, Log: d.log,
		Observation: d.observer.view.observation,
		Serves: func(node string) bool {
			return d.observer.orders.policy().Mode != planner.ModeObserve && !slices.Contains(d.observer.lost(), node)
		},
		Mixed:       func() bool { return ballots().SomeOutdated },
		Maintenance: func() []string { return d.observer.orders.policy().Maintenance },
	}.Run(ctx)
}

// subscriptionSummary returns a string that changes whenever a node's reachability, identity, release, subscriptions or
// outside readers change.
func subscriptionSummary(obs topology.Observation) string {
	var b strings.Builder
	for _, n := range obs.Nodes {
		fmt.Fprint(&b, n.Name, n.Reachable, n.InRecovery, n.Identity, n.Version)
		for _, s := range n.Subscriptions {
			fmt.Fprint(&b, s.ID, s.Provider, s.Publications)
		}
		for _, s := range n.Slots {
			if s.Kind == topology.SlotForeign {
				fmt.Fprint(&b, s.Name, s.Active)
			}
		}
	}
	return b.String()
}

// schemaSummary returns a string that changes whenever a node's schema does, if migrations are recorded. A new table may need
// something of the apply workers.
func (d *schemaSync) schemaSummary() string {
	signs := map[string]string{}
	for node, s := range d.schemas.Latest() {
		if s != nil && d.cfg.Schema.Triggers {
			signs[node] = s.Sign
		}
	}
	return fmt.Sprint(signs)
}
