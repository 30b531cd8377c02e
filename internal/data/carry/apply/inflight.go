package apply

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
)

// call is a batch that the target is applying.
type call struct {
	b    *batch
	part bool
	done chan error
}

// busy reports whether the target is still working on a call.
func (c *Calls) busy() bool { return c.inFlight != nil && len(c.inFlight.done) == 0 }

// submit sends the complete transactions of the batch; an incomplete one stays.
func (c *Calls) submit(ctx context.Context) error {
	if err := c.wait(ctx); err != nil {
		return err
	}
	b := c.takeBatch()
	if b.open() > 0 {
		c.since = time.Now()
		b.split(c.cur)
	}
	if len(b.entries) < c.bulkFrom {
		return c.redo(ctx, &call{b: b}, nil)
	}
	return c.launch(ctx, &call{b: b})
}

// submitPart sends the changes collected so far of a transaction that continues.
func (c *Calls) submitPart(ctx context.Context) error {
	if err := c.wait(ctx); err != nil {
		return err
	}
	if c.failed > 2 {
		return c.rowByRow(ctx)
	}
	c.startRows()
	b := c.takeBatch()
	b.endPart(c.tx)
	c.part = min(2*c.part, maxPartBytes)
	return c.launch(ctx, &call{b: b, part: true})
}

// launch sends a batch to the target while the next one is collected.
func (c *Calls) launch(ctx context.Context, f *call) error {
	// Changes that were queued row by row must be applied first.
	if err := c.applier.drain(ctx); err != nil {
		return err
	}
	f.done = make(chan error, 1)
	begin := f.part && !c.applier.open
	if f.part {
		c.applier.open = true
	}
	c.inFlight = f
	if f.b.copying {
		go func() { f.done <- c.runCopies(ctx, f, begin) }()
		return nil
	}
	program := f.b.program.render()
	load := db.Statement{SQL: f.b.program.loadSQL(), Params: f.b.params()}
	go func() { f.done <- c.run(ctx, load, program, f.part, begin) }()
	return nil
}

// run executes the call. Until it returns, nothing else may use the connection.
func (c *Calls) run(ctx context.Context, load db.Statement, program string, part, begin bool) error {
	conn := c.s.conn
	if !part {
		// A DO block that commits cannot run in a pipeline with other statements. If loading fails, it must not run on the
		// previous call's arrays.
		if _, err := conn.ExecParams(ctx, load.SQL, load.Params, nil, nil, nil).Close(); err != nil {
			return err
		}
		return conn.Exec(ctx, program).Close()
	}
	all := []db.Statement{{SQL: "BEGIN"}, {SQL: "SAVEPOINT healer"}, load, {SQL: program}, {SQL: "RELEASE healer"}}
	if !begin {
		all = all[1:]
	}
	batch := &pgconn.Batch{} // the server skips what follows an error
	for _, s := range all {
		batch.ExecParams(s.SQL, s.Params, nil, nil, nil)
	}
	return conn.ExecBatch(ctx, batch).Close()
}

// wait waits for the answer to the current call.
func (c *Calls) wait(ctx context.Context) error {
	f := c.inFlight
	if f == nil {
		return nil
	}
	c.inFlight = nil
	err := <-f.done
	if err == nil {
		c.tallyAll(f.b, len(f.b.entries), len(f.b.commits))
		c.recycle(f.b)
		c.penalty, c.failed = 1, 0
		return nil
	}
	var pg *pgconn.PgError
	if c.s.conn.IsClosed() || !errors.As(err, &pg) {
		c.applier.open = false
		return c.s.wrap(err)
	}
	// PL/pgSQL is missing, or Healer may not use it.
	c.noPrograms = c.noPrograms || pg.Code == "42501" || pg.Code == "42704"
	return c.redo(ctx, f, err)
}

// redo applies a batch row by row, because its generated DO block failed or because the batch is too small to be worth one.
func (c *Calls) redo(ctx context.Context, f *call, failure error) error {
	defer func() { c.recycle(f.b) }()
	if f.part {
		c.failed++
		if err := c.s.conn.Exec(ctx, "ROLLBACK TO healer; RELEASE healer").Close(); err != nil {
			return errors.Join(c.s.wrap(failure), c.s.wrap(err), c.abort(ctx))
		}
		return c.redoRows(ctx, f.b, 0, len(f.b.entries))
	}
	from := 0
	if failure != nil {
		var err error
		from, err = c.committed(ctx, f.b)
		if err != nil {
			return err
		}
		c.skip = c.penalty
		c.penalty = min(2*c.penalty, maxPenalty)
	}
	for i := from; i < len(f.b.commits); i++ {
		if err := c.redoTransaction(ctx, f.b, i); err != nil {
			return err
		}
	}
	return nil
}

func (c *Calls) redoTransaction(ctx context.Context, b *batch, i int) error {
	first := 0
	if i > 0 {
		first = b.commits[i-1].end
	}
	t := b.commits[i]
	c.applier.start(t.lsn, t.at)
	if err := c.redoRows(ctx, b, first, t.end); err != nil {
		return err
	}
	return c.applier.finish(ctx)
}

// redoRows applies entries in their original order.
func (c *Calls) redoRows(ctx context.Context, b *batch, from, to int) error {
	for _, e := range b.entries[from:to] {
		m, err := c.dec.Decode(b.message(e))
		if err != nil {
			return c.s.wrap(err)
		}
		ch := Change{Kind: m.Kind, Table: e.shape.b, Old: m.Old, New: m.New}
		if err := c.applier.change(ctx, &ch, ch.Key()); err != nil {
			return err
		}
	}
	return nil
}

// committed returns how many transactions of a failed call the target has committed, and corrects the session's progress. The
// last one may have aborted after its origin LSN was set; see progress.go.
func (c *Calls) committed(ctx context.Context, b *batch) (int, error) {
	last, err := c.s.readProgress(ctx)
	if err != nil {
		return 0, err
	}
	n := 0
	for n < len(b.commits) && b.commits[n].lsn <= last {
		n++
	}
	if n > 0 {
		t := b.commits[n-1]
		has, err := c.s.Committed(ctx, t.at, t.same)
		if err != nil {
			return 0, err
		}
		if !has {
			n--
		}
	}
	if n > 0 {
		c.tallyAll(b, b.commits[n-1].end, n)
	}
	return n, c.abort(ctx)
}

// tallyAll counts the first changes and transactions of a batch as applied by a generated DO block.
func (c *Calls) tallyAll(b *batch, entries, commits int) {
	counts := make([]int64, len(c.shapes.all)+1)
	for _, e := range b.entries[:entries] {
		counts[e.shape.id]++
	}
	for _, s := range c.shapes.all {
		n := counts[s.id]
		if n == 0 {
			continue
		}
		t := c.report.Table(s.b.Tab.Name.String())
		c.report.Rows += n
		switch s.kind {
		case wal.MsgInsert:
			t.Inserts += n
		case wal.MsgUpdate:
			t.Updates += n
		case wal.MsgDelete:
			t.Deletes += n
		}
	}
	if commits > 0 {
		c.report.Applied += int64(commits)
		c.s.progress = b.commits[commits-1].lsn
	}
}
