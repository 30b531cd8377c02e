package apply

import (
	"context"
	"fmt"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

const (
	// callWait is how long a batch may wait for more changes while the target has nothing to do.
	callWait = 5 * time.Millisecond
	// A large transaction is sent in parts, which these constants limit; a part may have partRows rows for each minPartBytes.
	// Each part is a subtransaction, so that it can be rolled back if it has a conflict. Parts should be few: from 64
	// subtransactions on, every snapshot on the target has to consult pg_subtrans.
	minPartBytes = 1 << 20
	maxPartBytes = 4 << 20
	partRows     = 64 << 10
	// maxPenalty limits how many transactions are applied row by row after a batch's generated DO block (its program) has failed,
	// before batches are tried again.
	maxPenalty = 4096
)

// Calls applies a stream of changes on the target. It collects them into batches and applies each batch in one call, by a
// generated DO block (a program; see program.go) or by COPY (copying.go). Whatever cannot be applied that way is applied row by
// row.
type Calls struct {
	*applier

	shapes shapes
	// noPrograms is set when the target allows no DO block, or a Referee has to see every change.
	noPrograms bool

	cur, spare *batch
	since      time.Time
	inFlight   *call

	// byRow is set while the current transaction is applied row by row. After a program has failed, the next skip transactions
	// are applied that way too. penalty is the value that skip gets at the next failure.
	byRow         bool
	skip, penalty int
	// part limits the next part of a transaction; failed counts the parts that failed.
	part, failed int
	// tx is the transaction that is being collected.
	tx  commit
	dec wal.Decoder
	// aborted is set by an error that ends the replay: nothing may be applied after the
	// transaction that failed.
	aborted bool
	// peers has how far the target is known to have applied the transactions of third nodes.
	peers map[string]topology.LSN
}

// New prepares the session for one pass over the gap, that is, one attempt to apply its transactions from the stream. Changes are
// counted in report. known holds the clashes of earlier passes.
func New(s *Session, report *Report, known *Clashes) *Calls {
	a := newApplier(s, report, known)
	return &Calls{
		applier: a, peers: map[string]topology.LSN{},
		cur: newBatch(), spare: newBatch(), penalty: 1, part: a.partBytes, noPrograms: known.Referee != nil,
	}
}

// Table is Session.Table for use while changes are being applied. The catalog is read on the connection that applies the changes,
// so pending changes are applied first.
func (c *Calls) Table(ctx context.Context, name topology.TableName) (*schema.Table, error) {
	if !c.s.knows(name) {
		if err := c.Drain(ctx); err != nil {
			return nil, err
		}
	}
	return c.s.Table(ctx, name)
}

// Subscribed reports whether a table is ready in the subscription whose replication origin the session holds.
func (c *Calls) Subscribed(ctx context.Context, name topology.TableName) (bool, error) {
	if err := c.Drain(ctx); err != nil {
		return false, err
	}
	got, err := db.Query(ctx, c.s.conn, `SELECT FROM pg_catalog.pg_subscription_rel r JOIN pg_catalog.pg_class c ON c.oid = srrelid
		JOIN pg_catalog.pg_namespace n ON n.oid = relnamespace WHERE 'pg_' || srsubid = $1 AND nspname = $2 AND relname = $3 AND srsubstate IN ('r', 's')`,
		[]byte(c.s.Target.OriginName), []byte(name.Schema), []byte(name.Name))
	if err != nil {
		return false, c.s.wrap(err)
	}
	return len(got) > 0, nil
}

// Start begins a transaction. same is its position among consecutive transactions with the same commit timestamp.
func (c *Calls) Start(lsn topology.LSN, micros int64, same int) {
	c.tx = commit{lsn: lsn, at: micros, same: same}
	c.part, c.failed = c.partBytes, 0
	c.byRow = c.noPrograms
	if c.skip > 0 {
		c.skip--
		c.byRow = true
	}
}

// Change adds a row change to the transaction.
func (c *Calls) Change(ctx context.Context, ch *Change) error {
	return c.noteError(c.apply(ctx, ch))
}

// noteError returns err. If err is not nil, it also sets aborted, so that nothing is applied after the transaction that failed.
func (c *Calls) noteError(err error) error {
	c.aborted = c.aborted || err != nil
	return err
}

func (c *Calls) apply(ctx context.Context, ch *Change) error {
	if !c.byRow && !c.clashes.in(ch.Table) {
		if s := c.shape(ch); s != nil {
			return c.gather(ctx, ch, s)
		}
	}
	if err := c.rowByRow(ctx); err != nil {
		return err
	}
	return c.applier.change(ctx, ch, ch.Key())
}

func (c *Calls) gather(ctx context.Context, ch *Change, s *shape) error {
	if len(c.cur.entries) == 0 {
		c.since = time.Now()
	}
	c.cur.add(ch, s)
	if c.cur.size() < c.part && len(c.cur.entries) < partRows*(c.part/minPartBytes) {
		return nil
	}
	// Send the complete transactions first. What remains is the beginning of a large one.
	if len(c.cur.commits) > 0 {
		return c.submit(ctx)
	}
	return c.submitPart(ctx)
}

// EndAt corrects the transaction's LSN before Finish. When a node's own WAL is read, that LSN is only known at the commit.
func (c *Calls) EndAt(lsn topology.LSN) { c.tx.lsn = lsn }

// Finish ends the transaction.
func (c *Calls) Finish(ctx context.Context) error { return c.noteError(c.finished(ctx)) }

func (c *Calls) finished(ctx context.Context) error {
	if c.applier.open || c.byRow {
		if c.cur.open() > 0 {
			if err := c.submitPart(ctx); err != nil {
				return err
			}
		}
		if err := c.wait(ctx); err != nil {
			return err
		}
		c.byRow = false
		c.startRows()
		return c.applier.finish(ctx)
	}
	if c.cur.open() == 0 {
		return nil // it had no changes
	}
	if len(c.cur.commits) > 0 && c.cur.copying != c.cur.tx.copies() {
		if err := c.submit(ctx); err != nil {
			return err
		}
	}
	c.cur.end(c.tx)
	if c.cur.size() >= c.callBytes || len(c.cur.entries) >= c.bulkFrom && time.Since(c.since) >= callWait && !c.busy() {
		return c.submit(ctx)
	}
	return nil
}

// Drain applies every complete transaction and waits for it. An open one stays open.
func (c *Calls) Drain(ctx context.Context) error { return c.noteError(c.drained(ctx)) }

// RequireRows applies the changes of the open transaction, and fails if an UPDATE among them has found no row.
func (c *Calls) RequireRows(ctx context.Context) error {
	if err := c.rowByRow(ctx); err != nil {
		return c.noteError(err)
	}
	if err := c.Drain(ctx); err != nil {
		return err
	}
	for _, found := range c.pending.Counts {
		if found.Kind == UpdateMissing {
			return c.noteError(c.s.wrap(fmt.Errorf("a row of %s is missing", found.Table)))
		}
	}
	return nil
}

// Abort rolls back the transaction that an error has left open, so that another pass over the gap can begin.
func (c *Calls) Abort(ctx context.Context) error { return c.abort(ctx) }

func (c *Calls) drained(ctx context.Context) error {
	if c.aborted {
		if c.inFlight == nil {
			return nil
		}
		// The error that ended the replay has already been returned, and only commits that the target has confirmed count. Wait
		// for this result only to free the connection.
		<-c.inFlight.done //nolint:errcheck // see above
		c.inFlight = nil
		return nil
	}
	if err := c.flushBatches(ctx); err != nil {
		return err
	}
	return c.applier.drain(ctx)
}

// rowByRow switches the transaction to row by row, and applies what was collected of it.
func (c *Calls) rowByRow(ctx context.Context) error {
	c.byRow = true
	if err := c.flushBatches(ctx); err != nil {
		return err
	}
	c.startRows()
	if len(c.cur.entries) == 0 {
		return nil
	}
	b := c.takeBatch()
	err := c.redoRows(ctx, b, 0, len(b.entries))
	c.recycle(b)
	return err
}

// startRows tells the row-by-row applier which transaction it is in. The LSN alone does not identify it: after EndAt, the next
// transaction has the same LSN if its commit record follows immediately.
func (c *Calls) startRows() {
	if c.applier.lsn != c.tx.lsn || c.applier.micros != c.tx.at {
		c.applier.start(c.tx.lsn, c.tx.at)
	}
}

// flushBatches applies the complete transactions that precede the current one.
func (c *Calls) flushBatches(ctx context.Context) error {
	if len(c.cur.commits) > 0 {
		if err := c.submit(ctx); err != nil {
			return err
		}
	}
	return c.wait(ctx)
}

// shape returns how the generated DO block applies changes of this kind and with these columns, or nil if it cannot apply them.
func (c *Calls) shape(ch *Change) *shape {
	c.applier.shape = ch.Shape(c.applier.shape)
	if s, ok := ch.Table.shapes[string(c.applier.shape)]; ok {
		return s
	}
	var s *shape
	if ch.Table.Tab.Bulk.Possible && ch.canRun() && len(c.shapes.all) < maxShapes {
		s = c.shapes.add(ch)
	}
	ch.Table.shapes[string(c.applier.shape)] = s
	return s
}

// takeBatch returns the collected batch and begins another.
func (c *Calls) takeBatch() *batch {
	b := c.cur
	c.cur, c.spare = c.spare, nil
	if c.cur == nil {
		c.cur = newBatch()
	}
	return b
}

func (c *Calls) recycle(b *batch) {
	b.reset()
	c.spare = b
}
