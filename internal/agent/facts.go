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

// How long a node's collations are not read again while its server runs on: their libraries change only with a
// restart. After a mismatch or an error it is sooner, so that the status follows the remedy.
const (
	collationsEvery   = 5 * time.Minute
	collationsRecheck = 5 * time.Second
)

// facts keeps what the checks of health need beyond the last observation.
type facts struct {
	survey  survey.Survey
	shared  *sharedFindings
	schemas *drift.Watcher
	log     *slog.Logger

	mu sync.Mutex
	// brokenSince has the links whose subscription is missing or unknown.
	brokenSince map[planner.Direction]time.Time
	clocks      health.Clocks
	collations  map[string][]health.CollationMismatch
	unreceived  []subtables.Unreceived
	discarded   []subtables.Discarded

	// unreceivedAgain is when to read them although no catalog has changed; zero if all was well. Only their reader uses it.
	unreceivedAgain time.Time
}

// of returns the facts of a world. A subscription that was just made, or is just being read, is tolerated, and so
// is one from or to a node that is not up.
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
		Discarded: f.discarded,
		Watched:   f.shared.byNode(),
		Schemas:   f.schemas.Lasting(w.Now),
	}
}

// record takes in an observation.
func (f *facts) record(obs topology.Observation, now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	since := map[planner.Direction]time.Time{}
	for _, link := range health.Unsubscribed(obs) {
		since[link] = cmp.Or(f.brokenSince[link], now)
	}
	f.brokenSince, f.clocks = since, f.clocks.Update(health.ClocksOf(obs))
}

// watchCollations reads a node's collations after each start of its server, and seldom in between.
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

// readCollations returns when to read them again.
func (f *facts) readCollations(ctx context.Context, n topology.NodeState) (again time.Time) {
	began := time.Now()
	found, err := f.survey.Collations(ctx, n)
	soon := began.Add(max(collationsRecheck, incompletePause*time.Since(began)))
	if err != nil {
		f.log.Debug("collations are not read", "node", n.Name, "error", err)
		return soon
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.collations == nil {
		f.collations = map[string][]health.CollationMismatch{}
	}
	if f.collations[n.Name] = found; len(found) > 0 {
		return soon
	}
	return began.Add(collationsEvery)
}

// readUnreceived reads the tables that do not pass a link: after a change of the catalogs, and for as long as there are any.
func (f *facts) readUnreceived(ctx context.Context, obs topology.Observation, changed bool) {
	began := time.Now()
	if !changed && (f.unreceivedAgain.IsZero() || began.Before(f.unreceivedAgain)) {
		return
	}
	found, err := subtables.ReadUnreceived(ctx, f.survey.Engine, obs.Nodes)
	if f.unreceivedAgain = (time.Time{}); err != nil || len(found) > 0 {
		f.unreceivedAgain = began.Add(incompletePause * time.Since(began))
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, was := range f.unreceived { // silence is not evidence
		if err != nil && !slices.ContainsFunc(found, func(now subtables.Unreceived) bool { return now.Pair == was.Pair }) {
			found = append(found, was)
		}
	}
	f.unreceived = found
}
