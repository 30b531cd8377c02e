package apply

import (
	"context"
	"slices"
	"time"

	"healer/internal/data/server/wal"
)

// One node inserts a row, the origin updates it, and the target is about to get the UPDATE first. Skipping that would
// show readers the rest of its transaction without it, so the transaction waits for the row.

const (
	// lateLimit is how long a replay waits for such rows in all. A node that gets no nearer to the gap stays closed to clients
	// for twice as long.
	lateLimit = 30 * time.Second
	// lateEvery is how often it looks for a row meanwhile.
	lateEvery = 20 * time.Millisecond
)

// awaitLateRows applies a batch up to its last transaction that has to wait for a row, waits, and returns the rest.
func (a *applier) awaitLateRows(ctx context.Context, ops []op) (rest []op, _ error) {
	for from := 0; a.clashes.CatchUp != nil; {
		late, err := a.firstLacking(ctx, ops, from)
		if err != nil {
			return nil, a.fail(ctx, err)
		}
		if late < 0 {
			break
		}
		// The row's own transaction may follow the earlier ones of the batch, and may need the locks of this one.
		begin := slices.IndexFunc(ops, func(o op) bool { return o.lsn == ops[late].lsn })
		if err := a.applyBatch(ctx, ops[:begin]); err != nil {
			return nil, err
		}
		if err := a.awaitRow(ctx, ops[late]); err != nil {
			return nil, a.fail(ctx, err)
		}
		ops = ops[begin:]
		from = late - begin + 1
	}
	return ops, nil
}

// firstLacking returns the index of the first UPDATE, from an index on, whose row is neither on the target nor made by
// an earlier change; -1 if there is none.
func (a *applier) firstLacking(ctx context.Context, ops []op, from int) (int, error) {
	made := map[string]bool{}
	var updates []op
	var places []int
	for i, o := range ops {
		if o.Table == nil || o.Table.Whole {
			continue
		}
		if o.Kind == wal.MsgUpdate && i >= from && !made[o.row()] {
			updates = append(updates, o)
			places = append(places, i)
		}
		if o.To != nil {
			o.key = o.To
		}
		made[o.row()] = true
	}
	lacking := map[*op]bool{}
	for _, met := range a.versions(ctx, byTable(updates)) {
		if met.err != nil && (a.s.conn.IsClosed() || a.s.conn.TxStatus() != 'I') {
			return -1, a.explain(*met.ops[0], met.err)
		}
		for i, row := range met.rows {
			lacking[met.ops[i]] = met.err == nil && !row.Present // the change itself will explain an error
		}
	}
	for i := range updates {
		if lacking[&updates[i]] {
			return places[i], nil
		}
	}
	return -1, nil
}

// awaitRow returns when the row of an UPDATE is there, or cannot be expected. It does not wait until the other links
// have caught up, because their later transactions may need the gap in turn.
func (a *applier) awaitRow(ctx context.Context, update op) error {
	c, began := a.clashes, time.Now()
	waiting, stop := context.WithTimeout(ctx, lateLimit-c.waited)
	caughtUp := make(chan error, 1)
	go func() {
		caughtUp <- c.CatchUp(waiting)
		stop()
	}()
	var err error
	for lacking := 0; lacking == 0 && err == nil && waiting.Err() == nil; {
		select {
		case <-waiting.Done():
		case <-time.After(lateEvery):
			lacking, err = a.firstLacking(ctx, []op{update}, 0)
		}
	}
	stop()
	failure := <-caughtUp
	c.waited += time.Since(began)
	if failure == nil || c.waited >= lateLimit {
		c.CatchUp = nil // whatever the gap builds on was committed before the replay began
	}
	return err
}
