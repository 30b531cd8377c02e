package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/internal/health"
	"healer/postgres"
	"healer/topology"
)

const (
	// A node's event triggers are read every recordingEvery. If they do not record, the pause grows from recordingRecheck.
	recordingEvery, recordingRecheck = 15 * time.Second, time.Second
	// recordingGrace is how long agents that have just started get to install the triggers, identify the readers of the
	// slots and switch the recording on, before the status objects.
	recordingGrace = 30 * time.Second
)

// watchRecording keeps track of whether a node records its schema changes. A node that is lost keeps its last result.
func (f *facts) watchRecording(ctx context.Context, v *view, node string) {
	var seen string
	var changed, again time.Time
	for postgres.Pause(ctx, recordingRecheck) == nil {
		obs, began := v.observation(), time.Now()
		n, _ := obs.Node(node)
		now := fmt.Sprint(subscriptionSummary(obs), slices.ContainsFunc(obs.Names(), f.failsToRecord))
		if !n.Reachable || now == seen && began.Before(again) {
			continue
		}
		if now != seen {
			changed = began
		}
		pause := min(began.Sub(changed)/4, recordingEvery)
		if f.readRecording(ctx, n, obs) && now == seen { // after a change, the acting agent may have yet to react
			pause = recordingEvery
		}
		seen, again = now, time.Now().Add(pause)
	}
}

func (f *facts) readRecording(ctx context.Context, n topology.NodeState, obs topology.Observation) (records bool) {
	why, err := f.survey.Unrecorded(ctx, n, obs)
	if err != nil {
		f.log.Debug("cannot read the state of the event triggers", "node", n.Name, "error", err)
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unrecorded == nil {
		f.unrecorded = map[string][]health.Finding{}
		f.recordingDue = time.Now().Add(recordingGrace)
	}
	f.unrecorded[n.Name] = why
	return len(why) == 0
}

// failsToRecord reports whether a node was last seen not to record the schema changes that it should.
func (f *facts) failsToRecord(node string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.unrecorded[node]) > 0
}

// unrecording returns the nodes that fail to record. With several writers that counts only after recordingGrace, since
// their commits can wait for each other while they have no receivers.
func (f *facts) unrecording(now time.Time, oneWriter bool) (nodes []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	failing := f.unrecorded
	if !oneWriter {
		failing = f.overdueRecording(now)
	}
	for node, why := range failing {
		if len(why) > 0 {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// overdueRecording is for a caller that holds f.mu.
func (f *facts) overdueRecording(now time.Time) map[string][]health.Finding {
	if now.Before(f.recordingDue) {
		return nil
	}
	return maps.Clone(f.unrecorded)
}
