package recovery

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// proven makes sure that a survivor has what its progress says, before others get it or its gap
// mark is removed. PostgreSQL moves the progress even if a session ends right before COMMIT and the
// transaction aborts. If another survivor has the transaction, it is carried again. If its source
// is gone, only the node itself can tell.
func (r *Run) proven(ctx context.Context, p planner.Plan, node string) error {
	state, sub, err := r.Subscription(node, p.Node)
	if err != nil || !r.doubtful(p, node) {
		return err
	}
	conn, err := r.Session(ctx, node)
	if err != nil {
		return err
	}
	session, err := apply.NewSession(ctx, conn, r.Repair.Target(state, p.Node, sub, r.Conflicts))
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return postgres.Wrap(node, err)
	}
	defer func() { _ = session.Close(context.WithoutCancel(ctx)) }()
	ok, err := session.Proven(ctx)
	if err != nil || ok {
		return postgres.Wrap(node, err)
	}
	return &topology.Fault{
		Class: topology.Permanent, Code: "progress_unproven", Node: node,
		Hint: "start the node from which the gap was carried: it has the transaction",
		Err: fmt.Errorf("a recovery of %s broke off on %s, and no other survivor has transaction %s: it is not known whether it was committed",
			p.Node, node, session.Progress()),
	}
}

// doubtful reports whether an unfinished recovery has carried transactions to the node, and no
// other survivor has them for certain.
func (r *Run) doubtful(p planner.Plan, node string) bool {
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
