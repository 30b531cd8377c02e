package rejoin

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/planner"
	"healer/postgres"
)

// blockRecoveries locks out recoveries of the returned node on all its future readers until the run ends, and checks that none is
// in progress. A recovery that another agent started before the node was back records its gap under the same lock. Neither its
// source nor its laggard may replicate from the node again while it runs.
func (r *Run) blockRecoveries(ctx context.Context, p planner.Plan) error {
	for _, node := range p.Readers {
		if err := r.locks.Take(ctx, r.Nodes, node, func(conn *pgconn.PgConn) error { return apply.KeepOut(ctx, conn, node, p.Node) }); err != nil {
			return postgres.Wrap(node, err)
		}
	}
	for _, node := range p.Readers {
		n, err := r.Observe(ctx, node)
		if err != nil {
			return err
		}
		if _, marked := n.GapOf(p.Node); marked && !abandons(p, node) {
			return codes.New(string(planner.RecoveryUnfinished)).On(node).Conflict().
				Remedy("nothing to do: the agents finish the recovery first, and then the rejoin").
				Errorf("%s cannot rejoin yet: %s missed the last transactions of %[1]s, "+
					"and Healer is still replaying them there", p.Node, node)
		}
	}
	return nil
}

// lockRejoin makes this the only run that rejoins the node, until it ends. Otherwise agents that see different states could
// start at the same time, and each would publish events.
func (r *Run) lockRejoin(ctx context.Context, p planner.Plan) error {
	if err := r.locks.Release(ctx); err != nil {
		return err
	}
	err := r.locks.Take(ctx, r.Nodes, p.Node, func(conn *pgconn.PgConn) error { return apply.TakeBack(ctx, conn, p.Node) })
	if err != nil {
		return postgres.Wrap(p.Node, err)
	}
	return nil
}

// relayPoll is how often a rejoin checks whether the link that it is waiting for is being relayed.
const relayPoll = 3 * time.Second

// admitRelay releases the rejoin's locks if the reader's link starts being relayed before end is called. That avoids a deadlock:
// the relay needs the recovery lock, and the rejoin waits for the relay. No relay starts until all subscriptions to the node are
// enabled again, so the locks are no longer needed by then.
func (r *Run) admitRelay(ctx context.Context, p planner.Plan, reader string) (end func()) {
	_, end = executor.UntilLost(ctx, relayPoll, func() error {
		n, _ := r.Observe(ctx, reader) // one that does not answer has no subscriptions
		if sub, _ := n.From(p.Node); sub.Relayed() {
			return r.locks.Release(ctx)
		}
		return nil
	})
	return end
}
