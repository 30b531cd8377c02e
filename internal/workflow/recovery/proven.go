package recovery

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/planner"
	"healer/topology"
)

// checkProgressCommitted verifies that a survivor has really committed the transaction that its progress points to, before it
// serves as a source or the record of its unfinished recovery is removed. PostgreSQL advances the progress even if the session
// ends just before COMMIT and the transaction aborts. If another survivor has the transaction, it is replayed again. If the
// source is gone, the node itself has to be checked.
func (r *Run) checkProgressCommitted(ctx context.Context, p planner.Plan, node string) error {
	state, sub, err := r.Subscription(node, p.Node)
	if err != nil || !r.progressInDoubt(p, node) {
		return err
	}
	var proven bool
	err = r.underOrigin(ctx, state, sub, func(s *apply.Session) (err error) {
		proven, err = s.Proven(ctx)
		sub.Progress = s.Progress()
		return err
	})
	if err != nil || proven {
		return err
	}
	return codes.New("progress_unproven").On(node).
		Remedyf("besides %s, another node is down, see healer status; start that one, "+
			"because the replay was reading from it", p.Node).
		Errorf("the replay of transactions from failed node %s was interrupted, and Healer cannot tell whether %s "+
			"committed the last one (LSN %s); no other reachable node has that transaction", p.Node, node, sub.Progress)
}

// progressInDoubt reports whether an unfinished recovery has replayed transactions on the node that no other
// survivor is certain to have.
func (r *Run) progressInDoubt(p planner.Plan, node string) bool {
	obs := r.Observation()
	carried := func(name string) (topology.LSN, bool) {
		n, _ := obs.Node(name)
		sub, _ := n.From(p.Node)
		gap, marked := n.GapOf(p.Node)
		return sub.Progress, marked && sub.Progress > gap.From
	}
	at, ok := carried(node)
	if !ok {
		return false
	}
	return !slices.ContainsFunc(p.Survivors, func(other string) bool {
		theirs, ok := carried(other)
		return !ok && theirs >= at
	})
}
