// Package history knows the plans that any agent has run, from the local journal and the event stream.
package history

import (
	"cmp"
	"log/slog"
	"sync"
	"time"

	"healer/api"
	"healer/events"
	"healer/executor"
	"healer/internal/agent/publish"
	"healer/internal/agent/schedule"
	"healer/planner"
	"healer/topology"
)

// History tracks the plans that any agent has run or is running, including the current and the last recovery for the
// status.
type History struct {
	Node string
	Log  *slog.Logger
	// Starts returns the start time of each other running agent.
	Starts   func() map[string]time.Time
	Table    *schedule.Table
	Reporter *publish.Reporter
	// Journal has this agent's own runs.
	Journal *executor.Journal

	journals    journals
	conclusions conclusions

	mu              sync.Mutex
	current, latest *api.Recovery
}

// Recall restores from the journal the last recovery that this agent ran before its restart.
func (h *History) Recall() {
	runs, err := h.Journal.History()
	if err != nil {
		h.Log.Warn("cannot read all of the journal of runs, so the recovery history may be incomplete", "error", err)
	}
	for _, run := range runs {
		h.show(run)
	}
}

// Follow updates the history from an event of the stream.
func (h *History) Follow(e events.Event) {
	if e.Kind() != events.JournalEntry {
		h.conclusions.take(e)
		h.correct(e)
	} else if entry, err := executor.EntryFrom(e); err == nil {
		h.journals.add(entry)
		h.showEnd(entry)
	}
}

// Shown returns the current and the last run of a plan, on any agent. Either may be nil.
func (h *History) Shown() (current, last *api.Recovery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	current = cmp.Or(h.current, h.elsewhere())
	if current != nil {
		current = new(*current)
		current.Duration = api.Duration(max(time.Since(current.Started), 0))
	}
	return current, h.latest
}

// Running sets the recovery that this agent is running, or nil when it has ended.
func (h *History) Running(r *api.Recovery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.current = r
}

// Ended sets the last recovery, unless a later one is already known. The outcome of a local run and the events of the
// stream can arrive in any order.
func (h *History) Ended(r api.Recovery) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !schedule.OfNode(planner.Kind(r.Kind)) {
		return // the status shows these as link states and refusals
	}
	if r.State == api.RecoveryVerified && r.Kind != string(planner.Recovery) && !h.unfinished(r.Node) {
		return // the node's state shows this; keep showing the earlier recovery
	}
	if h.latest == nil || !r.Started.Before(h.latest.Started) {
		h.latest = &r
	}
}

// unfinished reports whether the last recovery was for that node, and failed or was cancelled.
func (h *History) unfinished(node string) bool {
	if h.latest == nil || h.latest.Node != node {
		return false
	}
	return h.latest.State == api.RecoveryFailed || h.latest.State == api.RecoveryCancelled
}

// amend corrects the outcome of the last recovery, if it has the given id. This is needed when a node is lost or
// returns after the recovery has ended, which no run records.
func (h *History) amend(recovery string, unverified error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.latest == nil || h.latest.ID != recovery {
		return
	}
	if h.latest.State != api.RecoveryVerified && h.latest.State != api.RecoveryIncomplete {
		return
	}
	r := *h.latest
	r.State = api.RecoveryVerified
	r.Error = ""
	r.Hint = ""
	if unverified != nil {
		r.State = api.RecoveryIncomplete
		r.Error, r.Hint = topology.Explained(unverified)
	}
	h.latest = &r
}

// RecoveryOf converts the outcome of a plan's run for the status. It returns false for outcomes that are not shown,
// such as that of a run which gave way to another agent.
func RecoveryOf(p planner.Plan, out executor.Outcome) (api.Recovery, bool) {
	states := map[executor.State]string{
		executor.Verified: api.RecoveryVerified, executor.Rejoined: api.RecoveryVerified,
		executor.Failed: api.RecoveryFailed, executor.Cancelled: api.RecoveryCancelled,
		executor.Incomplete: api.RecoveryIncomplete, executor.Dropped: api.RecoveryVerified,
		executor.Healed: api.RecoveryVerified,
	}
	state, ok := states[out.State]
	if !ok {
		return api.Recovery{}, false
	}
	r := api.Recovery{
		ID: p.ID, Kind: string(p.Kind), Node: p.Node, State: state, Source: out.Plan.Source,
		Started: out.Started, Duration: api.Duration(out.Duration),
	}
	if p.Kind == planner.Recovery {
		r.Unsent = out.Plan.Unsent
	}
	met := executor.Conflicts(out.Steps)
	r.Conflicts = met.Total()
	r.ConflictCounts = met.Counts
	for _, s := range out.Steps {
		r.Transactions += s.Figures[executor.FigureMissing]
		r.Applied += s.Figures[executor.FigureTransactions]
		r.Repaired += s.Figures[executor.FigureRepaired]
	}
	if out.Err != nil {
		r.Error, r.Hint = topology.Explained(out.Err)
	}
	return r, true
}
