package agent

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/agent/schedule"
	"healer/internal/data/migration/drift"
	"healer/internal/health"
	"healer/internal/health/survey"
	"healer/internal/subtables"
	"healer/planner"
	"healer/topology"
)

// A node's collations are read again only every collationsEvery, because collation libraries change only when the server
// restarts. After a mismatch or an error the pause is collationsRecheck, so that the status soon shows a fix.
const (
	collationsEvery   = 5 * time.Minute
	collationsRecheck = 5 * time.Second
)

// facts holds what the health checks need in addition to the last observation.
type facts struct {
	survey  survey.Survey
	shared  *sharedFindings
	schemas *drift.Watcher
	log     *slog.Logger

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

	// unreceivedAgain is when to read unreceived again even if no catalog has changed. It is zero if the last check found no
	// problem. Only readUnreceived uses it.
	unreceivedAgain time.Time
}

// of returns the input for the health checks. A missing subscription is tolerated for a moment, because it may just have been
// created or not been identified yet. It is also tolerated while either of its nodes is down.
func (f *facts) of(w planner.World) health.Facts {
	f.mu.Lock()
	defer f.mu.Unlock()
	tolerated := map[planner.Direction]bool{}
	for _, to := range w.Observation.Names() {
		for _, from := range w.Observation.Names() {
			link := planner.Direction{Provider: from, Subscriber: to}
			since, broken := f.brokenSince[link]
			tolerated[link] = !broken || w.Now.Sub(since) < schedule.Patience || !w.Alive(from) || !w.Alive(to)
		}
	}
	return health.Facts{
		World: w, Config: *f.survey.Config, Tolerated: tolerated, Clocks: f.clocks, Collations: maps.Clone(f.collations), Unreceived: f.unreceived,
		Discarded: f.discarded, Unrecorded: f.overdueRecording(w.Now),
		Watched: f.shared.byNode(),
		Schemas: f.schemas.Lasting(w.Now),
	}
}

// record updates from an observation what the health checks need: since when each link has had no subscription, and the servers'
// clocks.
func (f *facts) record(obs topology.Observation, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	since := map[planner.Direction]time.Time{}
	for _, link := range health.Unsubscribed(obs) {
		since[link] = cmp.Or(f.brokenSince[link], now)
	}
	f.brokenSince, f.clocks = since, f.clocks.Update(health.ClocksOf(obs))
}

// watchCollations reads a node's collations after each start of its server, and occasionally in between.
func (f *facts) watchCollations(ctx context.Context, v *view, node string) {
	var readOf topology.Identity
	var again time.Time
	for {
		newer := v.newer()
		if n, _ := v.observation().Node(node); n.Reachable && (n.Identity != readOf || time.Now().After(again)) {
			readOf, again = n.Identity, f.readCollations(ctx, n)
		}
		select {
		case <-ctx.Done():
			return
		case <-newer:
		}
	}
}

// readCollations reads a node's collations, and returns when they should be read again.
func (f *facts) readCollations(ctx context.Context, n topology.NodeState) (again time.Time) {
	began := time.Now()
	found, err := f.survey.Collations(ctx, n)
	soon := began.Add(max(collationsRecheck, recheckFactor*time.Since(began)))
	if err != nil {
		f.log.Debug("cannot read the collation versions", "node", n.Name, "error", err)
		return soon
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.collations == nil {
		f.collations = map[string][]health.CollationMismatch{}
	}
	f.collations[n.Name] = found
	if len(found) > 0 {
		return soon
	}
	return began.Add(collationsEvery)
}

// missingTables returns the subscribers in the last result of readUnreceived.
func (f *facts) missingTables() (nodes []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, u := range f.unreceived {
		nodes = append(nodes, u.To)
	}
	return nodes
}

// missTablesOf reports whether one of the subscribers misses a table of the provider, by the last result of readUnreceived.
func (f *facts) missTablesOf(provider string, subscribers []string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.unreceived, func(u subtables.Unreceived) bool { return u.From == provider && slices.Contains(subscribers, u.To) })
}

// readUnreceived finds the tables that a subscription does not receive. It reads them after a catalog has changed, and
// repeatedly for as long as there are such tables.
func (f *facts) readUnreceived(ctx context.Context, obs topology.Observation, changed bool) {
	began := time.Now()
	if !changed && (f.unreceivedAgain.IsZero() || began.Before(f.unreceivedAgain)) {
		return
	}
	found, err := subtables.ReadUnreceived(ctx, f.survey.Engine, obs.Nodes)
	f.unreceivedAgain = (time.Time{})
	if err != nil || len(found) > 0 {
		f.unreceivedAgain = began.Add(recheckFactor * time.Since(began))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, was := range f.unreceived { // after an error, keep the earlier findings
		if err != nil && !slices.ContainsFunc(found, func(now subtables.Unreceived) bool { return now.Pair == was.Pair }) {
			found = append(found, was)
		}
	}
	f.unreceived = found
}
