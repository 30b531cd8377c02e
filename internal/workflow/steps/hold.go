package steps

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/apply"
	"healer/planner"
	"healer/topology"
)

// blockRecoveries keeps recoveries of a returned node out of all its future readers until the run
// ends, and makes sure that none is open there. Another agent's recovery, begun before the node was
// back, marks its gap under the same lock. Neither its source nor its laggard may be unfenced
// meanwhile.
func (r *Run) blockRecoveries(ctx context.Context, p planner.Plan) error {
	for _, node := range p.Readers {
		if err := r.lockOn(ctx, node, func(conn *pgconn.PgConn) error { return apply.KeepOut(ctx, conn, node, p.Node) }); err != nil {
			return r.Wrap(node, err)
		}
	}
	for _, node := range p.Readers {
		n, err := r.observe(ctx, node)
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
	if err := r.unlockAll(ctx); err != nil {
		return err
	}
	err := r.lockOn(ctx, p.Node, func(conn *pgconn.PgConn) error { return apply.TakeBack(ctx, conn, p.Node) })
	if err != nil {
		return r.Wrap(p.Node, err)
	}
	return nil
}

// lockOn takes a lock on one node.
func (r *Run) lockOn(ctx context.Context, node string, take func(*pgconn.PgConn) error) error {
	conn, err := r.session(ctx, node)
	if err != nil {
		return err
	}
	if err := take(conn); err != nil {
		return errors.Join(err, conn.Close(context.WithoutCancel(ctx)))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.held = append(r.held, conn)
	return nil
}

// unlockAll releases the locks of blockRecoveries and lockRejoin. It does so before it ends the
// sessions, because a server may notice their end only later.
func (r *Run) unlockAll(ctx context.Context) error {
	r.mu.Lock()
	held := r.held
	r.held = nil
	r.mu.Unlock()
	var errs []error
	for _, conn := range held {
		if !conn.IsClosed() { // if it is, its server has released the lock
			errs = append(errs, unlock(ctx, conn))
		}
	}
	return errors.Join(errs...)
}

func unlock(ctx context.Context, conn *pgconn.PgConn) error {
	return errors.Join(conn.Exec(ctx, "SELECT pg_catalog.pg_advisory_unlock_all()").Close(), conn.Close(ctx))
}
