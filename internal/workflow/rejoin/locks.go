package rejoin

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/carry/apply"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// blockRecoveries keeps recoveries of a returned node out of all its future readers until the run
// ends, and makes sure that none is open there. Another agent's recovery, begun before the node was
// back, marks its gap under the same lock. Neither its source nor its laggard may be unfenced
// meanwhile.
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
		if _, marked := n.GapOf(p.Node); marked {
			return &topology.Fault{
				Class: topology.Conflict, Code: string(planner.RecoveryUnfinished), Node: node,
				Hint: "nothing to do: the recovery comes first, and is planned at the next pass",
				Err:  fmt.Errorf("a recovery of %s has begun on %s", p.Node, node),
			}
		}
	}
	return nil
}

// lockRejoin makes this run the only one that takes the node back, until it ends. Agents that see
// different states may begin at the same time, and each would publish events.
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

// relayPoll is how often a rejoin looks whether the link that it waits for is relayed.
const relayPoll = 3 * time.Second

// admitRelay gives up a rejoin's locks if the reader's link comes to be relayed before end is called: the relay
// needs the recovery lock, and the rejoin waits for the relay. None begins until all fences are removed, so the
// locks have served their purpose by then.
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
