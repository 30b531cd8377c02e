package workload

import (
	"context"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/lab/localpg"
)

// opLimit is the time limit of a transaction, so that a writer notices a dead server.
const opLimit = 5 * time.Second

// retryPause is how long a writer waits before it connects again.
const retryPause = 20 * time.Millisecond

// session runs the transactions of next on a node, until the first error or until next has no more.
// It tells committed how many rows each has changed.
func session(ctx context.Context, on *localpg.Server, next func() *transaction, committed func(rows int64)) error {
	dial, cancel := context.WithTimeout(ctx, opLimit)
	defer cancel()
	conn, err := on.Connect(dial)
	if err != nil {
		return err
	}
	defer func() {
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = conn.Close(end)
	}()
	for t := next(); t != nil; t = next() {
		limited, cancel := context.WithTimeout(ctx, opLimit)
		results, err := conn.PgConn().Exec(limited, t.sql).ReadAll()
		cancel()
		if err != nil {
			return err
		}
		if t.committed != nil {
			t.committed()
		}
		var rows int64
		for _, r := range results {
			rows += r.CommandTag.RowsAffected()
		}
		committed(rows)
	}
	return nil
}

// steadily runs a session at the writers' pace, and another one after each error, until Stop.
func (w *Workload) steadily(on *localpg.Server, next func() *transaction, committed func(rows int64)) {
	paced := func() *transaction {
		beat.Sleep(w.ctx, pace)
		return next()
	}
	w.done.Go(func() {
		for w.ctx.Err() == nil && session(w.ctx, on, paced, committed) != nil {
			beat.Sleep(w.ctx, retryPause)
		}
	})
}
