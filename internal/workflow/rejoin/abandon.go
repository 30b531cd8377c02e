package rejoin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// recheckLimit is how long a node stays out while the last transaction of its stuck recovery is checked.
const recheckLimit = 20 * time.Second

// abandons reports whether the plan gives up a stuck recovery on the laggard.
func abandons(p planner.Plan, laggard string) bool {
	id := planner.StepID(p.ID, planner.StepRelease, laggard, laggard)
	return slices.ContainsFunc(p.Steps, func(s planner.Step) bool { return s.ID == id })
}

// applyRelease drops a clone, or gives up the recovery on a laggard. Only the gap mark says that the replayed rows are
// not verified, so pending comparisons take its place first.
func (r *Run) applyRelease(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
	if s.Node != s.Target {
		return r.gaps.Release(ctx, p, s)
	}
	laggard, err := r.Observe(ctx, s.Target)
	if err != nil {
		return executor.Result{}, err
	}
	if err := r.checkNothingDoneAhead(ctx, laggard, p.Node); err != nil {
		return executor.Result{}, err
	}
	for _, other := range r.outOfMesh(p, laggard) {
		if err := r.oweAll(ctx, p, other); err != nil {
			return executor.Result{}, err
		}
	}
	r.everyRow.Store(true)
	if err := r.redoAborted(ctx, laggard, p.Node); err != nil {
		r.Log.Warn("the last replayed transaction may be missing until the rows are compared",
			"node", laggard.Name, "error", err)
	}
	sub, _ := laggard.From(p.Node)
	evidence := fmt.Sprintf("the recovery is given up; %s sends its transactions after %s itself", p.Node, sub.Progress)
	_, err = r.gaps.Release(ctx, p, s)
	return executor.Result{Evidence: evidence}, err
}

// redoAborted applies the transaction at the laggard's progress again if a replay was killed during its commit. An
// abort moves the progress too, so the subscription would skip it. Conflicts are handled as on any link.
func (r *Run) redoAborted(ctx context.Context, laggard topology.NodeState, origin string) error {
	gap, marked := laggard.GapOf(origin)
	sub, stopped := stoppedByFence(laggard, origin)
	if !marked || !stopped || sub.Progress <= gap.From {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, recheckLimit)
	defer cancel()
	return r.inSession(ctx, laggard, sub, func(s *apply.Session) error {
		if proven, err := s.Proven(ctx); err != nil || proven {
			return err
		}
		return r.Links.ApplyUntil(ctx, s, sub, gap.From, s.Progress())
	})
}

// outOfMesh returns the laggard's providers that are down or fenced, which includes the returned node.
func (r *Run) outOfMesh(p planner.Plan, laggard topology.NodeState) []string {
	return slices.DeleteFunc(r.Observation().Names(), func(node string) bool {
		_, reads := laggard.From(node)
		_, fenced := laggard.FenceOf(node)
		return !reads || slices.Contains(p.Readers, node) && !fenced
	})
}

// oweAll records on the survivors that all rows have to be compared with another node.
func (r *Run) oweAll(ctx context.Context, p planner.Plan, other string) error {
	for _, on := range p.Survivors {
		if on == other {
			continue
		}
		if err := r.engine.Owe(ctx, on, other, p.Node); err != nil {
			return err
		}
	}
	return nil
}

// checkNothingDoneAhead fails if an operator has run a queued command of a transaction that the laggard has yet to
// apply. Only a replay can leave that command out: an apply worker would run it again.
func (r *Run) checkNothingDoneAhead(ctx context.Context, laggard topology.NodeState, origin string) error {
	server := r.Servers[laggard.Name]
	var marks []string
	if err := server.JSON(ctx, &marks, "SELECT "+postgres.MarksJSON); err != nil {
		return err
	}
	sub, _ := laggard.From(origin)
	for _, name := range marks {
		message, done := strings.CutPrefix(name, mark.DonesOf(server.Database(), origin))
		hex, _, _ := strings.Cut(message, ".")
		lsn, _ := strconv.ParseUint(hex, 16, 64) // a replay ignores a misspelled mark too
		if done && topology.LSN(lsn) > sub.Progress {
			// The run yields, so that the status goes on showing why the recovery has stopped.
			return codes.New(string(planner.RecoveryUnfinished)).Conflict().
				Errorf("%s cannot rejoin until the recovery has replayed transaction %s: "+
					"a part of it was run on %s by hand", origin, topology.LSN(lsn), laggard.Name)
		}
	}
	return nil
}
