package facts

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/internal/agent/periodic"
	"healer/internal/data/migration/journal"
	"healer/internal/health"
	"healer/planner"
	"healer/topology"
)

const (
	// A node's event triggers are read every recordingEvery. If they do not record, the pause grows up to that.
	recordingEvery = 15 * time.Second
	// recordingGrace is how long agents that have just started get to install the triggers, identify the readers of the
	// slots and switch the recording on, before the status objects.
	recordingGrace = 30 * time.Second
)

// RecordingCheck returns a job that keeps track of whether a node records its schema changes.
func (f *Facts) RecordingCheck(node string) func(context.Context, planner.World) error {
	var seen string
	var changed, again time.Time
	return func(ctx context.Context, w planner.World) error {
		obs := w.Observation
		now := fmt.Sprint(SubscriptionSummary(obs), slices.ContainsFunc(obs.Names(), f.FailsToRecord))
		if now != seen {
			changed = w.Now
		} else if w.Now.Before(again) {
			return periodic.ErrSkipped
		}
		pause := min(w.Now.Sub(changed)/4, recordingEvery)
		records, err := f.readRecording(ctx, node, obs)
		if records && now == seen { // after a change, the acting agent may have yet to react
			pause = recordingEvery
		}
		seen = now
		again = time.Now().Add(pause)
		return err
	}
}

func (f *Facts) readRecording(ctx context.Context, node string, obs topology.Observation) (records bool, _ error) {
	n, _ := obs.Node(node)
	why, err := f.Survey.Unrecorded(ctx, n, obs)
	if err != nil {
		return false, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.unrecorded == nil {
		f.unrecorded = map[string][]health.Finding{}
		f.examined = map[string][]string{}
		f.recordingDue = time.Now().Add(recordingGrace)
	}
	f.unrecorded[n.Name] = why
	f.examined[n.Name] = outsideReaders(n)
	return len(why) == 0, nil
}

// FailsToRecord reports whether a node was last seen not to record the schema changes that it should.
func (f *Facts) FailsToRecord(node string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.unrecorded[node], isAboutMigrations)
}

// ReadersMayStopRecording reports whether a node has slots of outside readers, unless it was seen to record beside them.
func (f *Facts) ReadersMayStopRecording(n topology.NodeState) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	examined, read := f.examined[n.Name]
	fails := slices.ContainsFunc(f.unrecorded[n.Name], isAboutMigrations)
	return read && slices.ContainsFunc(outsideReaders(n), func(slot string) bool { return fails || !slices.Contains(examined, slot) })
}

func outsideReaders(n topology.NodeState) (slots []string) {
	for _, s := range n.Slots {
		if s.Kind == topology.SlotForeign {
			slots = append(slots, s.Name)
		}
	}
	return slots
}

// Unanswered reports whether a node's clients were last seen to get no records of the order of rows.
func (f *Facts) Unanswered(node string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.unrecorded[node], func(found health.Finding) bool { return !isAboutMigrations(found) })
}

func isAboutMigrations(f health.Finding) bool { return f.Code != journal.CodeUnordered }

// Unrecording returns the nodes that fail to record. With several writers that counts only after recordingGrace, since
// their commits can wait for each other while they have no receivers.
func (f *Facts) Unrecording(now time.Time, oneWriter bool) (nodes []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	failing := f.unrecorded
	if !oneWriter {
		failing = f.overdueRecording(now)
	}
	for node, why := range failing {
		if slices.ContainsFunc(why, isAboutMigrations) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// overdueRecording is for a caller that holds f.mu.
func (f *Facts) overdueRecording(now time.Time) map[string][]health.Finding {
	if now.Before(f.recordingDue) {
		return nil
	}
	return maps.Clone(f.unrecorded)
}

// SubscriptionSummary returns a string that changes whenever a node's reachability, identity, release, subscriptions or
// outside readers change.
func SubscriptionSummary(obs topology.Observation) string {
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
