// Package facts reads and keeps what changes too seldom, or costs too much, to be part of each observation.
package facts

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/agent/periodic"
	"healer/internal/agent/publish"
	"healer/internal/agent/schedule"
	"healer/internal/data/migration/drift"
	"healer/internal/health"
	"healer/internal/health/survey"
	"healer/internal/subtables"
	"healer/planner"
	"healer/topology"
)

// RecheckFactor limits the load of a costly check that has to be repeated: the pause is this many times as long as the
// check took.
const RecheckFactor = 20

// Facts holds what the health checks need in addition to the last observation.
type Facts struct {
	Survey  survey.Survey
	Shared  *publish.Findings
	Schemas *drift.Watcher

	mu sync.Mutex
	// brokenSince has, for each link whose subscription is missing or unidentified, the time when that was first seen.
	brokenSince map[planner.Direction]time.Time
	clocks      health.Clocks
	collations  map[string][]health.CollationMismatch
	unreceived  []subtables.Unreceived
	discarded   []subtables.Discarded
	// unrecorded says why a node does not record its schema changes. The status shows that from recordingDue on.
	unrecorded   map[string][]health.Finding
	recordingDue time.Time
	// examined has the slots of outside readers that each node had when unrecorded was read.
	examined map[string][]string

	// unreceivedAgain is when to read unreceived again even if no catalog has changed. It is zero if the last check
	// found no problem. Only ReadUnreceived uses these.
	unreceivedAgain time.Time
	unreceivedErr   error
}

// Of returns the input for the health checks. A missing subscription is tolerated for a moment, because it may just
// have been created or not been identified yet. It is also tolerated while either of its nodes is down.
func (f *Facts) Of(w planner.World) health.Facts {
	f.mu.Lock()
	defer f.mu.Unlock()
	tolerated := map[planner.Direction]bool{}
	for _, to := range w.Observation.Names() {
		for _, from := range w.Observation.Names() {
			link := planner.Direction{Provider: from, Subscriber: to}
			since, broken := f.brokenSince[link]
			lasting := broken && w.Now.Sub(since) >= schedule.Patience
			tolerated[link] = !lasting || !w.Alive(from) || !w.Alive(to)
		}
	}
	return health.Facts{
		World: w, Config: *f.Survey.Config, Tolerated: tolerated, Clocks: f.clocks,
		Collations: maps.Clone(f.collations), Unreceived: f.unreceived,
		Discarded: f.discarded, Unrecorded: f.overdueRecording(w.Now),
		Watched: f.Shared.ByNode(),
		Schemas: f.Schemas.Lasting(w.Now),
	}
}

// Record updates from an observation what the health checks need: since when each link has had no subscription, and the
// servers' clocks.
func (f *Facts) Record(obs topology.Observation, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	since := map[planner.Direction]time.Time{}
	for _, link := range health.Unsubscribed(obs) {
		since[link] = cmp.Or(f.brokenSince[link], now)
	}
	f.brokenSince = since
	f.clocks = f.clocks.Update(health.ClocksOf(obs))
}

// ReadCollations looks for collations whose library has changed on a node.
func (f *Facts) ReadCollations(ctx context.Context, w planner.World, node string) error {
	n, _ := w.Observation.Node(node)
	found, err := f.Survey.Collations(ctx, n)
	if err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.collations == nil {
		f.collations = map[string][]health.CollationMismatch{}
	}
	f.collations[node] = found
	if len(found) > 0 {
		return periodic.ErrUnsettled // so that the status soon shows a fix
	}
	return nil
}

// MissingTables returns the subscribers in the last result of ReadUnreceived.
func (f *Facts) MissingTables() (nodes []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, u := range f.unreceived {
		nodes = append(nodes, u.To)
	}
	return nodes
}

// MissTablesOf reports whether one of the subscribers misses a table of the provider, by the last result of
// ReadUnreceived.
func (f *Facts) MissTablesOf(provider string, subscribers []string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.unreceived, func(u subtables.Unreceived) bool {
		return u.From == provider && slices.Contains(subscribers, u.To)
	})
}

// ReadUnreceived finds the tables that a subscription does not receive. It reads them after a catalog has changed, and
// repeatedly for as long as there are such tables.
func (f *Facts) ReadUnreceived(ctx context.Context, obs topology.Observation, changed bool) error {
	began := time.Now()
	if !changed && (f.unreceivedAgain.IsZero() || began.Before(f.unreceivedAgain)) {
		return f.unreceivedErr
	}
	found, err := subtables.ReadUnreceived(ctx, f.Survey.Engine, obs.Nodes)
	f.unreceivedAgain = time.Time{}
	f.unreceivedErr = err
	if err != nil || len(found) > 0 {
		f.unreceivedAgain = began.Add(RecheckFactor * time.Since(began))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, was := range f.unreceived { // after an error, keep the earlier findings
		sameLink := func(now subtables.Unreceived) bool { return now.Pair == was.Pair }
		if err != nil && !slices.ContainsFunc(found, sameLink) {
			found = append(found, was)
		}
	}
	f.unreceived = found
	return err
}

// SetDiscarded sets the transactions that Spock has discarded, and whose rows may differ.
func (f *Facts) SetDiscarded(open []subtables.Discarded) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.discarded = open
}
