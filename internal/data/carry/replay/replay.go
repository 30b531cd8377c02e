package replay

import (
	"context"
	"errors"
	"fmt"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// target applies changes; apply.Calls is the real implementation.
type target interface {
	// Start begins a transaction. same is its position among consecutive transactions with the same commit timestamp.
	Start(lsn topology.LSN, micros int64, same int)
	Change(ctx context.Context, c *apply.Change) error
	Record(ctx context.Context, row wal.Tuple) error
	Run(ctx context.Context, q apply.Queued) error
	KeepOrder(ctx context.Context, after wal.After, last bool) error
	Subscribed(ctx context.Context, name topology.TableName) (bool, error)
	Finish(ctx context.Context) error
	Drain(ctx context.Context) error
}

// Replay applies the gap on the target. It reads the stream to its end, applies in commit order those transactions of the gap
// that lie beyond the target's progress, and durably moves the progress to the end of the gap. The returned Touched has the keys
// of all rows that the gap wrote, including those that an earlier attempt applied.
//
// After an error the target has the first part of the gap, up to its progress, and a new session with a new stream of the same
// slot continues from there. A permanent Fault means that a retry would fail in the same way until the remedy is applied. The
// report covers only this attempt, and is valid after an error too.
func Replay(ctx context.Context, s *apply.Session, stream *wal.Stream, gap Gap) (apply.Report, *keyset.Touched, error) {
	gap = gap.complete()
	report := apply.Report{From: s.Progress(), To: s.Progress()}
	known := &passMemory{Clashes: apply.NewClashes(), outcomes: map[changeID]*outcome{}}
	known.CatchUp = gap.CatchUp
	for {
		touched, err := pass(ctx, s, stream, gap, &report, known)
		report.To = s.Progress()
		if !errors.Is(err, errAgain) {
			return report, touched, err
		}
		stream, err = gap.Again(ctx)
		if err != nil {
			return report, nil, err
		}
		if err := s.Forget(ctx); err != nil {
			return report, nil, err
		}
		report.Anew()
	}
}

// errAgain ends a pass over the gap and asks for another one.
var errAgain = errors.New("the replay of the missing transactions starts again, because it needs a second pass over the WAL; no action is needed")

// pass reads the gap once.
func pass(ctx context.Context, s *apply.Session, stream *wal.Stream, gap Gap, report *apply.Report, known *passMemory) (_ *keyset.Touched, err error) {
	to := apply.New(s, report, known.Clashes)
	s.Expect(gap.Tables)
	r := newReplay(gap, s.Target.Node, s.Progress(), to, to.Table)
	r.committed = s.Committed
	if s.Progress() > report.From {
		// The target confirmed that commit in an earlier pass. If it changed no row, there is no commit timestamp to look for.
		r.committed = func(context.Context, int64, int) (bool, error) { return true, nil }
	}
	r.check, err = newCommitTimestampCheck(ctx, s, gap, known.complete)
	if err != nil {
		return nil, err
	}
	if gap.Books != nil {
		r.follower = &follower{source: wal.NewCatalog(stream, gap.Books.Conn), laggard: s}
		if gap.Books.Far {
			r.follower.source.Expect(gap.Tables)
		}
	}
	r.report = report
	r.touched = keyset.NewIn(gap.Spill)
	r.known = known
	known.Removed, known.Rejected = r.displaced, r.rejected
	r.progress = s.Progress
	changes := wal.NewReader(stream)
	err = r.run(ctx, changes)
	report.Bytes += r.volume.reached(s.Progress())
	if err == nil {
		err = r.finishCheck(ctx, known)
	}
	if err == nil {
		err = s.Reach(ctx, gap.Watermark)
	}
	if err == nil && gap.Settle != nil {
		err = r.readUntilExchanged(ctx, stream, changes)
	}
	if err == nil {
		err = r.reviseKeys(ctx, s)
	}
	report.Keys = r.touched.Mode()
	if err == nil {
		return r.touched, nil
	}
	var c *apply.Clash
	if errors.As(err, &c) {
		again, cerr := r.clashed(ctx, s, c)
		switch {
		case again:
			err = errAgain
		case cerr != nil:
			err = cerr
		default:
			err = c.Fault
		}
	}
	return nil, errors.Join(err, r.touched.Close())
}

// finishCheck verifies at the end of the stream that no transaction is missing. If this pass only counted the transactions, it
// asks for another pass.
func (r *replay) finishCheck(ctx context.Context, known *passMemory) error {
	again, err := r.check.close(ctx, r.gap, r.last)
	if err != nil || !again {
		return err
	}
	if r.gap.Again == nil {
		return fmt.Errorf("internal error: the WAL of %s has all the missing transactions of %s, but Healer cannot reopen it to apply them; please report this as a bug", r.gap.Source, r.gap.Origin)
	}
	known.complete = true
	return errAgain
}

// replay is the state of one pass over the gap's stream: it selects the changes to apply from the stream. It does no I/O of its
// own.
type replay struct {
	gap     Gap
	node    string
	applied topology.LSN // the target's progress when the replay began
	tables  map[topology.TableName]bool
	target  target
	catalog func(context.Context, topology.TableName) (*schema.Table, error)
	// committed reports whether the target really has a transaction.
	committed func(ctx context.Context, micros int64, n int) (bool, error)
	// progress returns the progress that the target has confirmed. volume counts the bytes sent to it.
	progress func() topology.LSN
	volume   volume
	report   *apply.Report
	touched  *keyset.Touched
	known    *passMemory
	// check is nil without Gap.Books. counting is set while the gap is read only to count its transactions,
	// and nothing is applied.
	check    *commitTimestampCheck
	counting bool

	// follower tracks tables through later renames and drops. It is nil if Gap.Books is nil.
	follower  *follower
	relations wal.PerRelation[relation]
	// latest has the last binding of each of the target's tables.
	latest map[topology.TableName]*apply.Table
	// recorded is set once the stream has contained a journal record or a queued message. Tables that map to true in
	// whole are compared in full, not by key.
	recorded bool
	whole    map[topology.TableName]bool
	// queuedAt has the commit timestamps of the gap's queued messages.
	queuedAt []string
	// last is the origin LSN of the origin's last transaction in the stream so far.
	last topology.LSN
	// newest is the latest commit timestamp among the origin's transactions so far.
	newest int64
	// same counts consecutive transactions of the gap that change the target's tables and have the commit timestamp lastTime.
	same     int
	lastTime int64
	tx       transaction
	row      apply.Change
	// oldID and newID are the encoded keys of the row, before and after.
	oldID, newID []byte
}

// relation is a table as the stream last described it, and the table on the target that receives its changes.
type relation struct {
	// rel has the logged names, and named the names on the target.
	rel, named *wal.Relation
	// table is the target's table, valid once bound is set. It is nil if the target does not replicate the table.
	table *apply.Table
	bound bool

	// now is the table's current state on the source; see follow.go.
	now *wal.Present
	// placed is the use for which place has last mapped it.
	placed use
	// skipped is set if its changes are skipped in this pass.
	skipped bool
	// unkeyed is set if the keys of the changed rows are not recorded, because the whole table is compared afterwards; see
	// records.go.
	unkeyed bool
}

// ignore keeps the relation's changes from being applied.
func (f *relation) ignore() { f.table, f.bound = nil, true }

func (r *replay) relation(logged *wal.Relation) *relation {
	f, known := r.relations.Of(logged)
	if !known {
		f.rel, f.named = logged, logged
	}
	return f
}

// transaction is the state of the transaction that is being read.
type transaction struct {
	lsn    topology.LSN
	time   int64
	origin string
	// inGap is set for a transaction in the gap. apply is set if it also lies beyond the target's progress.
	inGap, apply bool
	// certain is set if apply need not be verified against the target's commit timestamps.
	certain bool
	// touched is set by the first change of one of the target's tables; changes counts them.
	touched bool
	changes int
	bytes   int64
}

func newReplay(gap Gap, node string, progress topology.LSN, to target,
	catalog func(context.Context, topology.TableName) (*schema.Table, error),
) *replay {
	r := &replay{
		gap: gap, node: node, applied: progress, target: to, catalog: catalog,
		tables: map[topology.TableName]bool{}, report: &apply.Report{}, touched: keyset.New(),
		progress: func() topology.LSN { return progress },
		latest:   map[topology.TableName]*apply.Table{}, whole: map[topology.TableName]bool{},
	}
	for _, t := range gap.Tables {
		r.tables[t] = true
	}
	return r
}

func (r *replay) run(ctx context.Context, from *wal.Reader) error { return r.read(ctx, from, r.handle) }

// read passes each change to handle, and waits until the complete transactions are applied.
func (r *replay) read(ctx context.Context, from *wal.Reader, handle func(context.Context, *wal.Change) error) error {
	for c, err := range from.Changes(ctx) {
		if err == nil {
			err = r.keepOrder(ctx, c)
		}
		if err == nil {
			err = handle(ctx, c)
		}
		if err != nil {
			// Complete transactions before the error are still applied; an incomplete one
			// is aborted with the session.
			return errors.Join(err, r.target.Drain(ctx))
		}
	}
	if err := r.target.Drain(ctx); err != nil || r.follower == nil {
		return err
	}
	return r.follower.unfinished
}

// readUntilExchanged waits until the survivors have exchanged their changes, and reads the stream on to that point. Up to
// there, the target may have skipped changes because it lacked the gap's rows.
func (r *replay) readUntilExchanged(ctx context.Context, stream *wal.Stream, from *wal.Reader) error {
	until, err := r.awaitExchange(ctx)
	if err != nil {
		return fmt.Errorf("replication between %s and the other surviving nodes did not catch up: %w", r.node, err)
	}
	stream.Extend(until)
	return r.run(ctx, from)
}

func (r *replay) handle(ctx context.Context, m *wal.Change) error {
	switch {
	case m.Kind == wal.MsgBegin:
		return r.classify(ctx, m.Tx)
	case r.counting, m.Effect:
		return nil
	case m.Journal():
		return r.record(ctx, m)
	case m.Kind == wal.MsgCommit:
		return r.commit(ctx)
	}
	if err := r.verifyLastApplied(ctx); err != nil {
		return err
	}
	if m.Kind == wal.MsgTruncate {
		return r.truncate(ctx, m)
	}
	f := r.relation(m.Rel)
	if r.tx.inGap || len(r.touched.Tables) > 0 {
		if err := r.follow(ctx, f); err != nil {
			return err
		}
	}
	switch {
	case r.hasQueue() && f.named.Table == r.gap.Queue:
		return r.queued(ctx, f.named, m)
	case r.tx.inGap:
		return r.carry(ctx, f, m)
	}
	return r.watch(ctx, f, m)
}

func (r *replay) commit(ctx context.Context) error {
	if r.follower != nil && r.follower.incomplete != nil {
		return r.follower.incomplete
	}
	if !r.tx.apply {
		return nil
	}
	return r.finish(ctx)
}

// classify decides whether a transaction is in the gap, and whether it is applied.
func (r *replay) classify(ctx context.Context, tx wal.Transaction) error {
	r.tx = transaction{lsn: tx.OriginLSN, time: tx.Time, origin: tx.Origin}
	r.check.saw(tx.XID)
	if tx.Origin == "" || tx.Origin != r.gap.SourceOrigin {
		return nil
	}
	if tx.OriginLSN <= r.last && r.gap.Repeats && r.tx.time <= r.newest {
		return nil // a repetition: it was handled at its first appearance
	}
	if tx.OriginLSN <= r.last {
		return codes.New("origin_regressed").On(r.gap.Source).Errorf("cannot replay the transactions of %[2]s from "+
			"this node's WAL: their origin LSNs do not increase (%[1]s is followed by %[3]s), "+
			"as can happen after a restore from a backup", r.last, r.gap.Origin, tx.OriginLSN)
	}
	r.last, r.newest = tx.OriginLSN, max(r.newest, r.tx.time)
	r.tx.inGap = r.gap.has(tx.Origin, tx.OriginLSN)
	r.tx.apply = r.tx.inGap && tx.OriginLSN > r.applied
	if r.check == nil || tx.OriginLSN > r.gap.Watermark {
		return nil
	}
	if r.tx.inGap && r.check.first == 0 {
		// The check queries the target on the connection that applies changes, so these must finish first.
		if err := r.target.Drain(ctx); err != nil {
			return err
		}
	}
	all, err := r.check.admits(ctx, r.gap, tx.XID, tx.OriginLSN)
	r.counting = !all
	return err
}

// binding returns the target's table for a relation, or nil if the target does not replicate it.
func (r *replay) binding(ctx context.Context, f *relation) (*apply.Table, error) {
	if f.bound && (!f.skipped || !r.tx.apply || r.follower != nil) {
		return f.table, nil
	}
	f.skipped = false
	if err := r.learn(ctx, f.named.Table); err != nil {
		return nil, err
	}
	f.bound = true
	if !r.tables[f.named.Table] {
		// Another link may yet make the table, so the first change to be applied has to look again. With a follower, place sees to that.
		f.skipped = r.journaled() && !r.tx.apply && r.follower == nil
		return f.table, nil
	}
	b, err := r.bind(ctx, f.named)
	if r.outdated(err) {
		r.skipRelation(f)
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	f.table, r.latest[f.named.Table] = b, b
	r.checkKey(f, b)
	return b, nil
}

// bind binds a relation to the target's table. It reuses the last binding if it can, because the stream often repeats an
// unchanged Relation message, for example for each partition.
func (r *replay) bind(ctx context.Context, rel *wal.Relation) (*apply.Table, error) {
	if before := r.latest[rel.Table]; before != nil {
		if before.Rel.SameAs(rel) {
			return before, nil
		}
		// Conflicts are decided per binding, so one batch must not contain the same row under two bindings.
		if err := r.target.Drain(ctx); err != nil {
			return nil, err
		}
	}
	tab, err := r.catalog(ctx, rel.Table)
	if err != nil {
		return nil, err
	}
	b, err := wal.Bind(r.node, rel, tab)
	if err != nil {
		return nil, err
	}
	return apply.NewTable(b), nil
}

// enter registers the transaction at its first change.
func (r *replay) enter(ctx context.Context) error {
	if r.tx.touched {
		return nil
	}
	r.tx.touched = true
	r.report.Transactions++
	r.touched.Committed(r.gap.Origin, r.tx.time)
	return r.begin(ctx)
}

// begin starts a transaction. If an earlier attempt ended at this one, it first checks whether the target
// has really committed it.
func (r *replay) begin(ctx context.Context) error {
	r.same++
	if r.tx.time != r.lastTime {
		r.same, r.lastTime = 1, r.tx.time
	}
	if r.tx.lsn == r.applied && !r.tx.certain {
		has, err := r.committed(ctx, r.tx.time, r.same)
		if err != nil {
			return err
		}
		r.tx.apply = !has
	}
	if r.tx.apply {
		r.target.Start(r.tx.lsn, r.tx.time, r.same)
	} else if r.tx.lsn <= r.report.From {
		r.report.Earlier++
	}
	return nil
}

func (r *replay) stop(code string, b *apply.Table, hint, format string, args ...any) error {
	return codes.New(code).On(r.node).Remedy(hint).
		Errorf("cannot replay transaction %s of %s, table %s: %w",
			r.tx.lsn, r.gap.Origin, b.Rel.Table, fmt.Errorf(format, args...))
}

func (r *replay) malformed(format string, args ...any) error {
	return codes.New("stream_malformed").On(r.gap.Source).
		Remedy("the server sends a version of the pgoutput protocol that Healer does not support: "+
			"check its PostgreSQL version").
		Errorf(format, args...)
}
