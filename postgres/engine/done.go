package engine

import (
	"context"
	"slices"
	"strconv"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// Done reports whether an operator has confirmed, by creating a specially named replication origin (a mark) on the node, having
// carried out a queued message from the lost node's transaction by hand. It also returns the mark's name.
func (e *Engine) Done(ctx context.Context, node, lost string, lsn topology.LSN) (done bool, name string, err error) {
	return e.DoneAfter(ctx, node, lost, lsn, 0)
}

// DoneAfter is Done for a message that follows the given number of other such messages in the same transaction.
func (e *Engine) DoneAfter(ctx context.Context, node, lost string, lsn topology.LSN, earlier int) (done bool, name string, err error) {
	s, err := e.server(node)
	if err != nil {
		return false, "", err
	}
	name = mark.Done(s.Database(), lost, lsn)
	if earlier > 0 {
		name += "." + strconv.Itoa(earlier)
	}
	var all []string
	if err := s.JSON(ctx, &all, "SELECT "+postgres.MarksJSON); err != nil {
		return false, name, err
	}
	return slices.Contains(all, name), name, nil
}

// forgetDone removes the Done marks for a lost node, once its gap has been recovered.
func forgetDone(ctx context.Context, s *postgres.Server, lost string) error {
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		have, err := postgres.LockMarks(ctx, tx, mark.DonesOf(s.Database(), lost))
		for _, name := range have {
			if err == nil {
				err = postgres.DropMark(ctx, tx, name)
			}
		}
		return err
	})
}
