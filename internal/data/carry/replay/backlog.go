package replay

import (
	"cmp"
	"context"
	"errors"

	"healer/internal/data/carry/apply"
	"healer/internal/data/keyset"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/duplicate"
	"healer/topology"
)

// A replay can also stand in for an apply worker that has stopped at a duplicate. Then F is alive and is
// its own source: the gap is the transactions without an origin in F's log.

// ownLog is a pass over a backlog. It filters the stream for a replay, which applies the changes.
type ownLog struct {
	*replay
	backlog *duplicate.Backlog
	session *apply.Session
	calls   *apply.Calls
	// reshaper is nil unless the gap is Migrated.
	reshaper *reshaper
	doomed   *doomed
	invalid  invalidRows
	retyped  wal.PerRelation[retyped]
	// unsubscribed has the tables whose changes are ignored.
	unsubscribed map[topology.TableName]bool
	// end is that of the last transaction that was read, void that of the last of which a migration has left nothing to apply.
	end, void topology.LSN
}

// ReplayBacklog applies a backlog on T, up to the end of a stream of F's log that open begins at a
// position. Of the gap it uses Origin, Tables and Authors; if it is Migrated, also Books.Conn, a session on F with
// db.TextSettings, to apply the changes in the shape that their tables have now. Errors and the report are those of Replay; the
// rows that may differ afterwards are in the backlog's Settlement.
func ReplayBacklog(ctx context.Context, s *apply.Session, backlog *duplicate.Backlog, gap Gap, open func(context.Context, topology.LSN) (*wal.Stream, error)) (apply.Report, error) {
	report, clashes := apply.Report{From: s.Progress()}, apply.NewClashes()
	gap.Source, clashes.Referee = gap.Origin, backlog
	var void topology.LSN
	var doomed doomed
	invalid := invalidRows{}
	err := errAgain
	for errors.Is(err, errAgain) {
		var stream *wal.Stream
		if stream, err = open(ctx, backlog.Read); err != nil {
			break
		}
		l := &ownLog{backlog: backlog, session: s, doomed: &doomed, invalid: invalid, unsubscribed: map[topology.TableName]bool{}}
		err = l.pass(ctx, stream, gap, &report, clashes)
		void = max(void, l.void)
		_ = stream.Close(context.WithoutCancel(ctx)) // it was only read
	}
	// An apply worker would fail at a void transaction, so the progress has to pass it.
	if report.To = s.Progress(); err == nil && (report.Applied > 0 || void > report.To) {
		report.To = max(report.To, void)
		err = s.Reach(ctx, report.To)
	}
	return report, err
}

func (l *ownLog) pass(ctx context.Context, stream *wal.Stream, gap Gap, report *apply.Report, clashes *apply.Clashes) (err error) {
	if err := l.session.Forget(ctx); err != nil {
		return err
	}
	l.calls = apply.New(l.session, report, clashes)
	l.session.Expect(gap.Tables)
	l.replay = newReplay(gap, l.session.Target.Node, l.session.Progress(), l.calls, l.calls.Table)
	l.report = report
	if gap.Migrated {
		l.reshaper = &reshaper{source: wal.NewCatalog(stream, gap.Books.Conn), conn: gap.Books.Conn}
	}
	err = l.read(ctx, wal.NewReader(stream), l.take)
	if err == nil {
		l.backlog.Read = max(l.backlog.Read, l.end, l.session.Progress())
	} else if l.session.Progress() > l.applied {
		l.backlog.Read = l.session.Progress()
	}
	if errors.Is(err, apply.ErrUnruled) {
		return errAgain
	}
	c, clashed := errors.AsType[*apply.Clash](err)
	if clashed && c.Duplicate() && !clashes.Tables[c.Op.Table.Tab.Name] {
		clashes.Tables[c.Op.Table.Tab.Name] = true
		return errAgain
	}
	if clashed && gap.Migrated && c.Invalid() && l.invalid.add(c) {
		l.backlog.Contest(c.Op.Table.Binding, c.Row(), nil)
		return errAgain
	}
	if l.doomed.giveUp(err) {
		return cmp.Or(l.calls.Abort(ctx), errAgain)
	}
	if f, is := errors.AsType[*topology.Fault](err); is && clashed && gap.Migrated && c.Invalid() {
		f.Hint = "correct that row on " + gap.Origin + ", or delete it there: Healer then takes it as it is. To go on at once: healer schema sync --dry-run"
	}
	return err
}

func (l *ownLog) take(ctx context.Context, m *wal.Change) error {
	if m.Effect {
		return nil
	}
	if m.Journal() {
		l.retyped = wal.PerRelation[retyped]{}
		return l.record(ctx, m)
	}
	switch m.Kind {
	case wal.MsgBegin: // the progress is where a commit record ends, and the next one may begin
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
		return l.emptied(ctx, m)
	case wal.MsgCommit:
		return l.commit(ctx, m.Tx.EndLSN)
	}
	return nil
}

// own applies a change of F, unless an earlier run has.
func (l *ownLog) own(ctx context.Context, m *wal.Change) error {
	b, err := l.subscribed(ctx, m.Rel)
	if err != nil || b == nil {
		return err
	}
	if m, err = l.presentChange(ctx, b, m); err != nil || m == nil {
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
	if l.backlog.Own(c, l.stamp(), !l.tx.apply); !l.tx.apply {
		return nil
	}
	return l.calls.Change(ctx, c)
}

// subscribed is binding. Like an apply worker it ignores a table that the subscription does not know, but
// stops at one that T lacks.
func (l *ownLog) subscribed(ctx context.Context, rel *wal.Relation) (*apply.Table, error) {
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

// confirmUnsubscribed fails if a table that the gap does not list is subscribed after all: a schema change has renamed it on T since
// the list was read. To ignore it would lose its changes.
func (l *ownLog) confirmUnsubscribed(ctx context.Context, f *relation) error {
	name := f.named.Table
	if l.journaled() || l.tables[name] || l.unsubscribed[name] || f.now != nil && f.now.Dropped {
		return nil
	}
	if _, err := l.catalog(ctx, name); err != nil { // a rename after this finds the table missing
		return err
	}
	subscribed, err := l.calls.Subscribed(ctx, name)
	if l.unsubscribed[name] = !subscribed; subscribed {
		return topology.Faultf(topology.Conflict, "schema_changed", "table %s has got its name on %s while the link was being healed", name, l.node)
	}
	return err
}

// foreign watches what F has received.
func (l *ownLog) foreign(ctx context.Context, m *wal.Change) error {
	f := l.relation(m.Rel)
	if err := l.reshape(ctx, f); err != nil || !l.backlog.Inserted(f.named.Table) {
		return err
	}
	b, err := l.binding(ctx, f)
	if err != nil || b == nil {
		return err
	}
	if m, err = l.presentChange(ctx, b, m); err != nil || m == nil {
		return err
	}
	c, _, err := l.change(b, m)
	if l.outdated(err) {
		return nil
	}
	if err != nil || !l.backlog.Follows(c) {
		return err
	}
	if err := l.calls.Drain(ctx); err != nil { // F's earlier changes of the row are decided first
		return err
	}
	l.backlog.Foreign(c, l.stamp())
	return nil
}

// emptied applies a TRUNCATE of F. It spares later rows, so the tables have to be compared.
func (l *ownLog) emptied(ctx context.Context, m *wal.Change) error {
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
		if l.tables[f.named.Table] {
			l.backlog.ContestTable(f.named.Table)
		}
	}
	return l.truncate(ctx, m)
}

// commit ends a transaction. The last one of an earlier run may have been aborted after it had moved the
// progress; then the progress is put back.
func (l *ownLog) commit(ctx context.Context, end topology.LSN) error {
	switch l.end = end; {
	case !l.tx.touched:
		if l.tx.apply && l.reshaper != nil {
			l.void = end
		}
		return nil
	case l.tx.apply:
		l.calls.EndAt(end)
		return l.calls.Finish(ctx)
	case end == l.applied:
		has, err := l.session.Committed(ctx, l.tx.time, l.same)
		if err == nil && !has {
			if err = l.session.Rewind(ctx, l.backlog.Read); err == nil {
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

func (l *ownLog) stamp() keyset.Stamp {
	return keyset.Stamp{At: l.tx.time, Author: l.gap.author(l.tx.origin)}
}
