package replay

import (
	"cmp"
	"context"
	"errors"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// A replay can also do the work of an apply worker that has stopped at a duplicate. The origin is then alive and is its own
// source: the transactions to apply (the backlog) are its local ones, which have no replication origin.

// backlogPass is one pass over a backlog. It selects changes from the stream, and the embedded replay applies them.
type backlogPass struct {
	*replay
	backlog *duplicate.Backlog
	session *apply.Session
	calls   *apply.Calls
	// reshaper converts changes to the current definitions of their tables. It is nil unless Gap.Migrated is set.
	reshaper *reshaper
	dropped  *droppedObjects
	invalid  invalidRows
	retyped  wal.PerRelation[retyped]
	// unsubscribed has the tables whose changes are ignored.
	unsubscribed map[topology.TableName]bool
	// end is the end LSN of the last transaction read. emptyEnd is that of the last transaction which, because of a migration,
	// may have had nothing left to apply.
	end, emptyEnd topology.LSN
}

// ReplayBacklog applies a backlog on the target. open must return a stream of the origin's WAL from the given LSN, which is
// read to its end. Of gap it uses Origin, Tables and Authors. If gap.Migrated is set, changes are converted to the current
// table definitions, and gap.Books.Conn must be a session on the origin with db.TextSettings. Errors and the report are as for
// Replay. Rows that may differ afterwards are recorded in the backlog's Settlement.
func ReplayBacklog(ctx context.Context, s *apply.Session, backlog *duplicate.Backlog, gap Gap, open func(context.Context, topology.LSN) (*wal.Stream, error)) (apply.Report, error) {
	report, clashes := apply.Report{From: s.Progress()}, apply.NewClashes()
	gap.Source = gap.Origin
	if backlog.Settlement != nil {
		clashes.Referee = backlog
		clashes.Order = duplicate.NewOrder(backlog)
	}
	var emptyEnd topology.LSN
	var dropped droppedObjects
	invalid := invalidRows{}
	err := errAgain
	for errors.Is(err, errAgain) {
		var stream *wal.Stream
		stream, err = open(ctx, backlog.Read)
		if err != nil {
			break
		}
		l := &backlogPass{backlog: backlog, session: s, dropped: &dropped, invalid: invalid, unsubscribed: map[topology.TableName]bool{}}
		err = l.pass(ctx, stream, gap, &report, clashes)
		emptyEnd = max(emptyEnd, l.emptyEnd)
		_ = stream.Close(context.WithoutCancel(ctx)) // nothing was written, so the error does not matter
	}
	// An apply worker would fail at a transaction that a migration has emptied, so the progress must move past it.
	report.To = s.Progress()
	if err == nil && (report.Applied > 0 || emptyEnd > report.To) {
		report.To = max(report.To, emptyEnd)
		err = s.Reach(ctx, report.To)
	}
	return report, err
}

// Stored is ReplayBacklog for the transactions of a lost node, read from the given LSN on. It remembers no row. With
// gap.Settle, it resolves a duplicate as Replay does.
func Stored(ctx context.Context, s *apply.Session, gap Gap, from topology.LSN, open func(context.Context, topology.LSN) (*wal.Stream, error)) (apply.Report, error) {
	gap.Again = func(ctx context.Context) (*wal.Stream, error) { return open(ctx, from) }
	return ReplayBacklog(ctx, s, &duplicate.Backlog{Read: from}, gap, open)
}

// settles reports whether duplicates are resolved, and rows noted for a comparison.
func (l *backlogPass) settles() bool { return l.backlog.Settlement != nil }

func (l *backlogPass) pass(ctx context.Context, stream *wal.Stream, gap Gap, report *apply.Report, clashes *apply.Clashes) (err error) {
	if err := l.session.Forget(ctx); err != nil {
		return err
	}
	l.calls = apply.New(l.session, report, clashes)
	l.session.Expect(gap.Tables)
	l.replay = newReplay(gap, l.session.Target.Node, l.session.Progress(), l.calls, l.calls.Table)
	l.report = report
	if gap.Migrated {
		l.reshaper = &reshaper{
			source: wal.NewCatalog(stream, gap.Books.Conn), conn: gap.Books.Conn,
			postponed: map[string]int{}, unused: map[string]db.Rows{}, common: map[string][][]byte{},
		}
	}
	err = l.read(ctx, wal.NewReader(stream), l.take)
	if err == nil {
		l.backlog.Read = max(l.backlog.Read, l.end, l.session.Progress())
	} else if l.session.Progress() > l.applied {
		l.backlog.Read = l.session.Progress()
	}
	if errors.Is(err, apply.ErrUndecided) {
		return errAgain
	}
	c, clashed := errors.AsType[*apply.Clash](err)
	if clashed && l.settles() && c.Unique() && !clashes.Tables[c.Op.Table.Tab.Name] {
		clashes.Tables[c.Op.Table.Tab.Name] = true
		return errAgain
	}
	if clashed && gap.Settle != nil {
		l.known = &passMemory{Clashes: clashes}
		if again, stuck := l.clashed(ctx, l.session, c); again || stuck != nil {
			return cmp.Or(stuck, errAgain)
		}
	}
	if clashed && gap.Migrated && c.Invalid() && l.invalid.add(c) {
		l.backlog.Contest(c.Op.Table.Binding, c.Row(), nil)
		return errAgain
	}
	if l.dropped.giveUp(err) {
		return cmp.Or(l.calls.Abort(ctx), errAgain)
	}
	if f, is := errors.AsType[*topology.Fault](err); is && clashed && gap.Migrated && c.Invalid() {
		f.Hint = "correct or delete that row on " + gap.Origin + ": Healer then uses the row's current version. To continue at once: healer schema sync --dry-run"
	}
	return err
}

func (l *backlogPass) take(ctx context.Context, m *wal.Change) error {
	if m.Effect {
		return nil
	}
	if m.Journal() {
		l.retyped = wal.PerRelation[retyped]{}
		return l.record(ctx, m)
	}
	switch m.Kind {
	case wal.MsgBegin: // >= below: the progress is the end of a commit record, where the next one may start
		duplicate.Enter(l.backlog, m.Tx.CommitLSN)
		own := m.Tx.Origin == ""
		l.tx = transaction{
			lsn: m.Tx.CommitLSN, time: m.Tx.Time, origin: m.Tx.Origin,
			inGap: own, apply: own && m.Tx.CommitLSN >= l.applied, certain: true,
		}
	case wal.MsgInsert, wal.MsgUpdate, wal.MsgDelete:
		if l.tx.inGap {
			return l.own(ctx, m)
		}
		return l.foreign(ctx, m)
	case wal.MsgTruncate:
		return l.truncateOwn(ctx, m)
	case wal.MsgCommit:
		return l.commit(ctx, m.Tx.EndLSN)
	}
	return nil
}

// own applies a local change of the origin, unless an earlier replay has applied it.
func (l *backlogPass) own(ctx context.Context, m *wal.Change) error {
	b, err := l.subscribed(ctx, m.Rel)
	if err != nil || b == nil {
		return err
	}
	m, err = l.presentChange(ctx, b, m)
	if err == nil && m != nil {
		m, err = l.takeFilled(ctx, b, m)
	}
	if err != nil || m == nil {
		return err
	}
	c, _, err := l.change(b, m)
	if l.outdated(err) {
		return nil
	}
	if err == nil {
		err = l.enter(ctx)
	}
	if err != nil {
		return err
	}
	if l.settles() {
		l.backlog.Own(c, l.stamp(), !l.tx.apply)
	}
	if !l.tx.apply {
		return nil
	}
	return l.calls.Change(ctx, c)
}

// subscribed is binding for a backlog. Like an apply worker, it ignores a table that is not in the subscription, but fails if
// the table does not exist on the target.
func (l *backlogPass) subscribed(ctx context.Context, rel *wal.Relation) (*apply.Table, error) {
	f := l.relation(rel)
	if err := l.reshape(ctx, f); err != nil {
		return nil, err
	}
	if err := l.confirmUnsubscribed(ctx, f); err != nil {
		return nil, err
	}
	b, err := l.binding(ctx, f)
	if err != nil || b != nil || f.now != nil && f.now.Dropped || l.journaled() && !l.tx.apply {
		return b, err
	}
	tab, err := l.catalog(ctx, f.named.Table)
	if err == nil && tab == nil {
		_, err = wal.Bind(l.node, rel, tab)
	}
	return nil, err
}

// confirmUnsubscribed fails if a table that is not in Gap.Tables turns out to be subscribed. That happens if it was renamed on
// the target after the list was read, and ignoring it would lose its changes.
func (l *backlogPass) confirmUnsubscribed(ctx context.Context, f *relation) error {
	name := f.named.Table
	if l.journaled() && !l.tx.apply || l.tables[name] || l.unsubscribed[name] || f.now != nil && f.now.Dropped {
		return nil
	}
	// This caches the table, so one that appears later counts as missing. With a journal, learn does the rest.
	if _, err := l.catalog(ctx, name); err != nil || l.journaled() {
		return err
	}
	subscribed, err := l.calls.Subscribed(ctx, name)
	l.unsubscribed[name] = !subscribed
	if subscribed {
		return codes.New("schema_changed").Conflict().
			Errorf("applying the changes of a stopped subscription was interrupted, "+
				"because table %s was created or renamed on %s meanwhile; agents try again by themselves", name, l.node)
	}
	return err
}

// foreign handles a change that the origin received from another node. It is not applied, only reported to the backlog.
func (l *backlogPass) foreign(ctx context.Context, m *wal.Change) error {
	f := l.relation(m.Rel)
	if err := l.reshape(ctx, f); err != nil || !l.backlog.Inserted(f.named.Table) {
		return err
	}
	b, err := l.binding(ctx, f)
	if err != nil || b == nil {
		return err
	}
	m, err = l.presentChange(ctx, b, m)
	if err != nil || m == nil {
		return err
	}
	c, _, err := l.change(b, m)
	if l.outdated(err) {
		return nil
	}
	if err != nil || !l.backlog.Follows(c) {
		return err
	}
	l.backlog.Foreign(c, l.stamp())
	return nil
}

// truncateOwn applies a TRUNCATE by the origin. Newer rows on the target are kept, so the tables must be compared afterwards.
func (l *backlogPass) truncateOwn(ctx context.Context, m *wal.Change) error {
	if !l.tx.inGap {
		return nil
	}
	for _, rel := range m.Truncated {
		f := l.relation(rel)
		if err := l.reshape(ctx, f); err != nil {
			return err
		}
		if err := l.confirmUnsubscribed(ctx, f); err != nil {
			return err
		}
		if err := l.learn(ctx, f.named.Table); err != nil {
			return err
		}
		if l.tables[f.named.Table] && l.settles() {
			l.backlog.ContestTable(f.named.Table)
		}
	}
	return l.truncate(ctx, m)
}

// commit ends a transaction. The last transaction of an earlier replay may have aborted after it moved the progress. In that case
// the progress is moved back, and the backlog is read again.
func (l *backlogPass) commit(ctx context.Context, end topology.LSN) error {
	l.end = end
	if l.tx.apply && l.reshaper != nil {
		l.emptyEnd = end
	}
	switch {
	case !l.tx.touched:
		return nil
	case l.tx.apply:
		l.calls.EndAt(end)
		return l.calls.Finish(ctx)
	case end == l.applied:
		has, err := l.session.Committed(ctx, l.tx.time, l.same)
		if err == nil && !has {
			err = l.session.Rewind(ctx, l.backlog.Read)
			if err == nil {
				err = errAgain
			}
		}
		if err != nil {
			return err
		}
	}
	l.backlog.Read = end
	return nil
}

func (l *backlogPass) stamp() keyset.Stamp {
	return keyset.Stamp{At: l.tx.time, Author: l.gap.author(l.tx.origin)}
}
