package agent

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"healer/events"
	"healer/executor"
	"healer/internal/workflow/member"
	"healer/planner"
	"healer/topology"
)

const (
	// readmitCatchUp limits each wait of a readmission for replication.
	readmitCatchUp = time.Hour
	// readmitLockWait is short, because the loop stands still meanwhile.
	readmitLockWait = 100 * time.Millisecond
)

// errSuspended ends a readmission, which may take hours and can begin anew at any time.
var errSuspended = errors.New("an operator has paused healing, or begun a maintenance")

// readmit runs the plan that takes a refused node back by merging its rows and the others'.
func (a *Agent) readmit(ctx context.Context, obs topology.Observation, r *planner.Readmission) {
	p := r.Plan
	job := a.job(r.Trigger, p, obs)
	job.Member = member.Choices{
		CatchUp: readmitCatchUp, LockWait: readmitLockWait, Merge: member.MergeOptions{Replaced: filepath.Join(a.dir.path, "replaced-rows.jsonl")},
	}
	allowed, end := executor.UntilLost(ctx, activePause, func() error { return a.stillAllowed(p.Node) })
	defer end()
	out := a.execute(allowed, job)
	if out.State == executor.Yielded {
		a.log.Info("the readmission does not go on here", "node", p.Node, "error", out.Err)
	}
	if f, failed := errors.AsType[*topology.Fault](out.Err); failed {
		a.stopped.failed(p.ID, p.Node, f.Code, f.Hint)
	}
	if out.State == executor.Rejoined {
		a.log.Warn("the node is taken back", "node", p.Node, "report", out.Member.Merged.Text(p.Node))
	}
	out.Replan = false // not at once: each run may read all tables
	a.concluded(p, out.Outcome)
}

func (a *Agent) stillAllowed(node string) error {
	if pol := a.orders().For(node, a.view.observation()); pol.Paused || slices.Contains(pol.Maintenance, node) {
		return errSuspended
	}
	return nil
}

// stoppedPlans are the readmissions that wait for a person's choice, whichever agent ran them. An agent that has
// missed the event finds out by one run of its own.
type stoppedPlans struct {
	mu     sync.Mutex
	byPlan map[string]planner.Refusal
}

func (s *stoppedPlans) all() map[string]planner.Refusal {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.byPlan)
}

func (s *stoppedPlans) failed(plan, node, code, hint string) {
	if !member.NeedsChoice(code) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byPlan == nil {
		s.byPlan = map[string]planner.Refusal{}
	}
	s.byPlan[plan] = planner.Refusal{Reason: planner.Reason(code), Node: node, Remedy: hint}
}

func (s *stoppedPlans) forget(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.byPlan, func(_ string, r planner.Refusal) bool { return r.Node == node })
}

func (s *stoppedPlans) follow(e events.Event) {
	switch e.Kind() {
	case events.RecoveryFailed:
		var d events.Failed
		if json.Unmarshal(e.Data, &d) == nil && d.Plan == string(planner.Readmit) {
			s.failed(e.Recovery, e.Subject, d.Reason, d.Hint)
		}
	case events.RecoveryAcknowledged, events.NodeRejoined:
		s.forget(e.Subject)
	}
}
