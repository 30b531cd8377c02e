package recovery

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// lostPoll is how often a wait for all survivors checks whether one of them is lost.
const lostPoll = 200 * time.Millisecond

// withoutLost is the plan without the survivors that are lost by now. A replay under way goes on
// without them: their own recovery comes next.
func (r *Run) withoutLost(p planner.Plan) planner.Plan {
	p.Survivors = r.Alive(p.Survivors)
	return p
}

// awaitCaughtUp waits until each survivor has applied what the others had committed, and then returns the end of the source's
// WAL. If a survivor is lost in the meantime, the wait restarts without it.
func (r *Run) awaitCaughtUp(ctx context.Context, await func(context.Context, []engine.Pair) error, p planner.Plan, source string) (topology.LSN, error) {
	for {
		now := r.withoutLost(p)
		waiting, end := executor.UntilLost(ctx, lostPoll, func() error { return r.anyLost(now.Survivors) })
		err := await(waiting, step.Mutual(now.Survivors))
		again := waiting.Err() != nil && ctx.Err() == nil
		end()
		switch {
		case err == nil:
			r.leaveOut(p, now)
			return r.engine.Flush(ctx, source)
		case !again:
			return 0, err
		}
	}
}

// anyLost is an error if one of the nodes is judged lost.
func (r *Run) anyLost(nodes []string) error {
	for _, n := range r.Lost() {
		if slices.Contains(nodes, n) {
			return codes.New(executor.CodeNodeLost).Transient().
				Errorf("the recovery was interrupted, because %s, which takes part in it, "+
					"has been declared failed too; what was replayed is kept, and agents plan the recovery again", n)
		}
	}
	return nil
}

// leaveOut records the survivors that a replay did not wait for.
func (r *Run) leaveOut(all, waited planner.Plan) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range all.Survivors {
		if !slices.Contains(waited.Survivors, n) {
			r.without[n] = true
		}
	}
}

// waitedForAll refuses to finish a recovery if a survivor was dropped from a wait. That node may still be up. Its commits may
// then reach some survivors, while others have skipped them because they lacked the rows. So the recovery stays recorded as
// unfinished, and the planner decides later.
func (r *Run) waitedForAll(node string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.without) == 0 {
		return nil
	}
	return codes.New(executor.CodeNodeLost).On(node).Transient().
		Remedy("no action needed: the rows are compared again once replication from that node is disabled, "+
			"or it turns out to be up").
		Errorf("the recovery is not finished, because %s was declared failed too while the missing transactions were "+
			"being replayed; what was replayed is kept", strings.Join(slices.Sorted(maps.Keys(r.without)), ", "))
}

// checkNoSurvivorSkipped refuses a comparison if a survivor that was dropped from a wait takes part in it or has turned out to
// be up, because nobody has waited for its changes.
func (r *Run) checkNoSurvivorSkipped(p planner.Plan) error {
	lost := r.Lost()
	r.mu.Lock()
	defer r.mu.Unlock()
	for n := range r.without {
		if slices.Contains(p.Survivors, n) || !slices.Contains(lost, n) {
			return codes.New(executor.CodeNodeLost).Transient().
				Errorf("the recovery must start again, because a second node, %s, was declared failed while the "+
					"missing transactions were being replayed; what was replayed is kept", n)
		}
	}
	return nil
}
