package audit

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"healer/config"
	"healer/internal/agent/facts"
	"healer/internal/agent/observe"
	"healer/internal/agent/periodic"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/spock"
	"healer/topology"
)

const (
	// discardsEvery is the minimum pause after a comparison that has failed.
	discardsEvery = 5 * time.Second
	// After a comparison, wait discardsPause times as long as it took. While the rows stay different, double the pause
	// after each comparison, at most discardsDoublings times.
	discardsPause     = 10
	discardsDoublings = 4
	// discardsBarrier is the timeout each time that a comparison waits for replication to catch up.
	discardsBarrier = time.Minute
)

// Discards watches for transactions that Spock has discarded instead of applying them. Every agent reports them until
// the agent that runs the cluster's plans has found the affected rows equal, or has repaired them.
type Discards struct {
	Config  *config.Config
	Engine  *engine.Engine
	Servers map[string]*postgres.Server
	Repairs *repairs.Gate
	Facts   *facts.Facts
	Log     *slog.Logger
	// Acts and Comparable are those of the Auditor.
	Acts       func() bool
	Comparable func() (topology.Observation, string)

	// applied is each subscription's progress when the exception logs were last read completely. Discarding a
	// transaction also advances the progress, so the logs need not be read while it is unchanged.
	applied   map[string]topology.LSN
	readAgain time.Time
	since     subtables.Since
	open      []subtables.Discarded
	// due is the earliest time for the next comparison. failures counts the comparisons that have failed in a row, and
	// problem is the last one's error.
	due      time.Time
	failures int
	problem  string
}

// UsesSpock is the condition of Discards.Check.
func UsesSpock(w planner.World) bool {
	return slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool { return n.Engine == spock.Name })
}

// Check reads the exception logs, and compares the affected rows. It sends no query while the mesh is idle.
func (d *Discards) Check(ctx context.Context, w planner.World) error {
	if w.Now.Before(d.readAgain) {
		return periodic.ErrSkipped
	}
	err := d.read(ctx, w.Observation)
	pause := min(facts.RecheckFactor*time.Since(w.Now), discardsBarrier/2)
	d.compareIfDue(ctx)
	d.readAgain = time.Now().Add(pause)
	return err
}

func (d *Discards) read(ctx context.Context, obs topology.Observation) error {
	applied := observe.AppliedOf(obs)
	if len(d.open) == 0 && maps.Equal(applied, d.applied) {
		return nil
	}
	found, err := subtables.ReadDiscarded(ctx, d.Engine, obs.Nodes, d.since)
	if err != nil { // keep the earlier findings of links that could not be read
		d.applied = nil
		found = slices.Concat(found, d.others(found))
	} else {
		d.applied = applied
	}
	for _, link := range found {
		if !slices.ContainsFunc(d.open, func(was subtables.Discarded) bool { return was.Pair == link.Pair }) {
			d.Log.Warn(link.Finding().Detail, "node", link.To, "subscription", link.Subscription.Name)
		}
	}
	d.show(found)
	return err
}

// others returns the discarded transactions that were found earlier, for all links except the given ones.
func (d *Discards) others(than []subtables.Discarded) []subtables.Discarded {
	return slices.DeleteFunc(slices.Clone(d.open), func(was subtables.Discarded) bool {
		return slices.ContainsFunc(than, func(now subtables.Discarded) bool { return now.Pair == was.Pair })
	})
}

func (d *Discards) show(open []subtables.Discarded) {
	d.open = open
	if len(open) == 0 && d.failures > 0 { // another agent or an operator has repaired the rows
		d.due = time.Time{}
		d.failures = 0
	}
	d.Facts.SetDiscarded(open)
}

// compareIfDue compares the affected rows if a comparison is due. Normally only the agent that runs the cluster's plans
// does so. In mode observe the result is not stored on the servers, so every agent has to compare for itself.
func (d *Discards) compareIfDue(ctx context.Context) {
	observes := d.Config.Mode == config.ModeObserve
	began := time.Now()
	responsible := observes || d.Acts()
	if len(d.open) == 0 || began.Before(d.due) || !responsible {
		return
	}
	obs, obstacle := d.Comparable()
	if obstacle != "" {
		return
	}
	repaired, err := d.compare(ctx, obs)
	if err == nil && !observes {
		err = subtables.Resolve(ctx, d.Engine, d.open)
	}
	pause := discardsPause * time.Since(began)
	if err != nil {
		pause = max(pause, discardsEvery) << min(d.failures, discardsDoublings)
		d.failures++
	}
	d.due = time.Now().Add(pause)
	switch {
	case err == nil:
		d.Log.Info("the rows changed by transactions that Spock discarded are equal on all nodes", "repaired", repaired)
		d.since.Pass(d.open)
		d.applied = nil
		d.failures = 0
		d.problem = ""
		_ = d.read(ctx, obs) // more may have been discarded meanwhile; the next Check reports an error
	case ctx.Err() == nil && err.Error() != d.problem:
		d.problem = err.Error()
		d.Log.Warn("the rows changed by transactions that Spock discarded differ between nodes; "+
			"will compare them again", "repaired", repaired, "error", err)
	}
}

func (d *Discards) compare(ctx context.Context, obs topology.Observation) (repaired int64, _ error) {
	g := mesh.New(d.Engine, d.Servers).Group(obs)
	o := rowsync.Options{
		Cluster: d.Config.Cluster, Concurrency: 1, Repair: d.Config.Verification.Repair == config.RepairRows,
		Barrier: mesh.Within(discardsBarrier, g.Barrier, func(err error) error { return err }),
	}
	repair := d.Repairs.Begin(repairs.Purpose{Work: permit.Drift})
	return step.Discards{Group: g, Repair: repair, Options: o}.CompareAll(ctx, d.open)
}
