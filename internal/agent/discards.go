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
	// discardsEvery is the least pause between two readings of the exception logs, and between two comparisons.
	discardsEvery = 5 * time.Second
	// discardsPause is how many times as long as a comparison took lies before the next one. While the rows stay
	// different the pause doubles, discardsDoublings times at most.
	discardsPause, discardsDoublings = 10, 4
	// discardsBarrier bounds each wait for replication.
	discardsBarrier = time.Minute
)

// discards watches for transactions that Spock has discarded. Every agent reports them, until the one that acts has found
// their rows equal, or made them so.
type discards struct {
	*env
	observer *observer
	repairs  *repairs.Gate
	acts     func() bool

	// applied is the progress at which the logs were last read completely: a discarded transaction moves it too.
	applied map[string]topology.LSN
	since   subtables.Since
	open    []subtables.Discarded
	// due is when rows may be compared again, failures how often in a row they were not equal, and problem why.
	due      time.Time
	failures int
	problem  string
}

// run asks no server of another engine, and none of a mesh at rest.
func (d *discards) run(ctx context.Context) {
	for {
		newer := d.observer.view.newer()
		if obs := d.observer.view.observation(); slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool { return n.Engine == spock.Name }) {
			began := time.Now()
			d.read(ctx, obs)
			pause := max(discardsEvery, incompletePause*time.Since(began))
			d.settle(ctx)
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
	if err != nil { // silence is not evidence
		d.log.Debug("the exception logs are not read", "error", err)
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

// others returns what was open on other links than these.
func (d *discards) others(than []subtables.Discarded) []subtables.Discarded {
	return slices.DeleteFunc(slices.Clone(d.open), func(was subtables.Discarded) bool {
		return slices.ContainsFunc(than, func(now subtables.Discarded) bool { return now.Pair == was.Pair })
	})
}

func (d *discards) show(open []subtables.Discarded) {
	if d.open = open; len(open) == 0 && d.failures > 0 { // somebody else has made them equal
		d.due, d.failures = time.Time{}, 0
	}
	d.observer.facts.setDiscarded(open)
}

// settle compares the rows if that is due. In mode observe the result is not written down, so every agent needs its own.
func (d *discards) settle(ctx context.Context) {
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
		d.log.Info("the rows of discarded transactions are equal", "repaired", repaired)
		d.since.Pass(d.open)
		d.applied, d.failures, d.problem = nil, 0, ""
		d.read(ctx, obs) // more may have been discarded meanwhile
	case ctx.Err() == nil && err.Error() != d.problem:
		d.problem = err.Error()
		d.log.Warn("the rows of discarded transactions are not equal: compared again later", "repaired", repaired, "error", err)
	}
}

func (d *discards) compare(ctx context.Context, obs topology.Observation) (repaired int64, _ error) {
	g := mesh.New(d.engine, d.servers).Group(obs)
	return step.Discards{Group: g, Repair: d.repairs.Begin(repairs.Purpose{Work: permit.Drift}), Options: rowsync.Options{
		Cluster: d.cfg.Cluster, Concurrency: 1, Repair: d.cfg.Verification.Repair == config.RepairRows,
		Barrier: mesh.Within(discardsBarrier, g.Barrier, func(err error) error { return err }),
	}}.Settle(ctx, d.open)
}

func (f *facts) setDiscarded(open []subtables.Discarded) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.discarded = open
}
