package agent

import (
	"context"
	"maps"
	"slices"
	"time"

	"healer/config"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/permit"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/spock"
	"healer/topology"
)

const (
	// discardsEvery is the minimum pause between two reads of Spock's exception logs, and between two comparisons.
	discardsEvery = 5 * time.Second
	// After a comparison, wait discardsPause times as long as it took. While the rows stay different, double the pause after
	// each comparison, at most discardsDoublings times.
	discardsPause, discardsDoublings = 10, 4
	// discardsBarrier is the timeout each time that a comparison waits for replication to catch up.
	discardsBarrier = time.Minute
)

// discards watches for transactions that Spock has discarded instead of applying them. Every agent reports them until the agent
// that runs the cluster's plans has found the affected rows equal, or has repaired them.
type discards struct {
	*env
	observer *observer
	repairs  *repairs.Gate
	acts     func() bool

	// applied is each subscription's progress when the exception logs were last read completely. Discarding a transaction also
	// advances the progress, so the logs need not be read while it is unchanged.
	applied map[string]topology.LSN
	since   subtables.Since
	open    []subtables.Discarded
	// due is the earliest time for the next comparison. failures counts the comparisons that have failed in a row, and problem
	// is the last one's error.
	due      time.Time
	failures int
	problem  string
}

// run is the loop. It sends no query unless the mesh uses Spock, and none while the mesh is idle.
func (d *discards) run(ctx context.Context) {
	for {
		newer := d.observer.view.newer()
		if obs := d.observer.view.observation(); slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool { return n.Engine == spock.Name }) {
			began := time.Now()
			d.read(ctx, obs)
			pause := max(discardsEvery, recheckFactor*time.Since(began))
			d.compareIfDue(ctx)
			if postgres.Pause(ctx, min(pause, discardsBarrier/2)) != nil {
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

func (d *discards) read(ctx context.Context, obs topology.Observation) {
	applied := appliedOf(obs)
	if len(d.open) == 0 && maps.Equal(applied, d.applied) {
		return
	}
	found, err := subtables.ReadDiscarded(ctx, d.engine, obs.Nodes, d.since)
	if err != nil { // keep the earlier findings of links that could not be read
		d.log.Debug("cannot read spock.exception_log", "error", err)
		d.applied, found = nil, slices.Concat(found, d.others(found))
	} else {
		d.applied = applied
	}
	for _, link := range found {
		if !slices.ContainsFunc(d.open, func(was subtables.Discarded) bool { return was.Pair == link.Pair }) {
			d.log.Warn(link.Finding().Detail, "node", link.To, "subscription", link.Subscription.Name)
		}
	}
	d.show(found)
}

// others returns the discarded transactions that were found earlier, for all links except the given ones.
func (d *discards) others(than []subtables.Discarded) []subtables.Discarded {
	return slices.DeleteFunc(slices.Clone(d.open), func(was subtables.Discarded) bool {
		return slices.ContainsFunc(than, func(now subtables.Discarded) bool { return now.Pair == was.Pair })
	})
}

func (d *discards) show(open []subtables.Discarded) {
	d.open = open
	if len(open) == 0 && d.failures > 0 { // another agent or an operator has repaired the rows
		d.due, d.failures = time.Time{}, 0
	}
	d.observer.facts.setDiscarded(open)
}

// compareIfDue compares the affected rows if a comparison is due. Normally only the agent that runs the cluster's plans does so.
// In mode observe the result is not stored on the servers, so every agent has to compare for itself.
func (d *discards) compareIfDue(ctx context.Context) {
	observes, began := d.cfg.Mode == config.ModeObserve, time.Now()
	if len(d.open) == 0 || began.Before(d.due) || !observes && !d.acts() {
		return
	}
	obs, obstacle := d.observer.comparable()
	if obstacle != "" {
		return
	}
	repaired, err := d.compare(ctx, obs)
	if err == nil && !observes {
		err = subtables.Resolve(ctx, d.engine, d.open)
	}
	pause := discardsPause * time.Since(began)
	if err != nil {
		pause = max(pause, discardsEvery) << min(d.failures, discardsDoublings)
		d.failures++
	}
	d.due = time.Now().Add(pause)
	switch {
	case err == nil:
		d.log.Info("the rows changed by transactions that Spock discarded are equal on all nodes", "repaired", repaired)
		d.since.Pass(d.open)
		d.applied, d.failures, d.problem = nil, 0, ""
		d.read(ctx, obs) // more may have been discarded meanwhile
	case ctx.Err() == nil && err.Error() != d.problem:
		d.problem = err.Error()
		d.log.Warn("the rows changed by transactions that Spock discarded differ between nodes; will compare them again", "repaired", repaired, "error", err)
	}
}

func (d *discards) compare(ctx context.Context, obs topology.Observation) (repaired int64, _ error) {
	g := mesh.New(d.engine, d.servers).Group(obs)
	return step.Discards{Group: g, Repair: d.repairs.Begin(repairs.Purpose{Work: permit.Drift}), Options: rowsync.Options{
		Cluster: d.cfg.Cluster, Concurrency: 1, Repair: d.cfg.Verification.Repair == config.RepairRows,
		Barrier: mesh.Within(discardsBarrier, g.Barrier, func(err error) error { return err }),
	}}.CompareAll(ctx, d.open)
}

func (f *facts) setDiscarded(open []subtables.Discarded) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.discarded = open
}
