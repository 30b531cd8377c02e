package replay

import (
	"context"
	"errors"
	"maps"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
	"healer/topology"
)

// If the target subscribes to Healer's DDL journal, the gap contains schema changes (records) in order with the row changes.
// So it does with the queue of pglogical or Spock; see queue.go.
//
// The target's tables then go through the same definitions as those in the WAL, so a change is applied under its logged names,
// unless the target's table has been altered since. The keys of such a change may be meaningless after later DDL; its table is
// then compared in full instead.

// journaled reports whether the target subscribes to the DDL journal.
func (r *replay) journaled() bool { return r.tables[schema.Journal()] }

// carriesDDL reports whether the gap may contain schema changes.
func (r *replay) carriesDDL() bool { return r.journaled() || r.hasQueue() }

// unbind forgets which of the target's tables the relations belong to, because DDL is about to run there.
func (r *replay) unbind() {
	r.relations = wal.PerRelation[relation]{}
	clear(r.latest)
}

// record handles a row of the DDL journal.
func (r *replay) record(ctx context.Context, m *wal.Change) error {
	if m.Kind != wal.MsgInsert || !r.journaled() {
		return nil
	}
	r.recorded = true
	if !r.tx.inGap {
		return nil
	}
	if err := r.enter(ctx); err != nil || !r.tx.apply {
		return err
	}
	r.tx.bytes += int64(len(m.Raw))
	r.unbind()
	return r.target.Record(ctx, m.New)
}

// keepOrder waits for the transactions of third nodes on which a change builds.
func (r *replay) keepOrder(ctx context.Context, m *wal.Change) error {
	if len(m.After) == 0 || !r.tx.inGap || r.counting || !r.journaled() {
		return nil
	}
	if err := r.enter(ctx); err != nil || !r.tx.apply {
		return err
	}
	for _, after := range m.After {
		if err := r.target.KeepOrder(ctx, after, m.Kind == wal.MsgCommit); err != nil {
			return err
		}
	}
	return nil
}

// learn adds a table to the set of subscribed tables if a journal record has added it to the subscription or renamed it. That
// record need not be in this stream: an earlier pass or another link may have brought it.
func (r *replay) learn(ctx context.Context, name topology.TableName) error {
	if r.tables[name] || !r.journaled() {
		return nil
	}
	subscribed, err := r.target.Subscribed(ctx, name)
	r.tables[name] = subscribed
	return err
}

// asLogged reports whether the target's table is still as it was logged: later alterations have not reached the target yet.
func (m migration) asLogged() bool {
	if _, err := wal.Bind(m.node, m.rel, m.old); err != nil {
		return false
	}
	return m.lacks() != "" || m.old.Named <= m.at && !slices.ContainsFunc(m.old.Columns, func(c schema.Column) bool { return c.Altered > m.at })
}

// placeAsLogged does the work of place when the gap may contain schema changes. It handles a relation that has
// since been renamed on the source, or whose table on the target may already be further altered. It reports whether
// it has placed the relation.
func (r *replay) placeAsLogged(m migration) bool {
	switch f := m.relation; {
	case !r.carriesDDL():
		return false
	case r.tx.apply && (m.asLogged() || r.awaitsQueued(m)):
		f.named = f.rel
		if f.migrated() {
			r.compareWithoutKeys(f)
		}
		return true
	case !r.tx.apply && f.migrated() && (r.tx.inGap || m.doubt() != "" || m.unclear() != nil):
		r.skipRelation(f)
		return true
	}
	return false
}

// skipRelation skips changes that the target need not apply and that no longer match its table's definition.
func (r *replay) skipRelation(f *relation) {
	f.ignore()
	f.skipped = true
	if r.tx.inGap || r.touched.Tables[f.named.Table] != nil {
		r.compareWithoutKeys(f)
	}
}

// outdated reports whether err can be ignored: the target need not apply the change, and it failed only because schema changes
// have altered the table since.
func (r *replay) outdated(err error) bool {
	f, is := errors.AsType[*topology.Fault](err)
	return is && r.carriesDDL() && !r.tx.apply && slices.Contains([]string{"table_missing", "column_missing", "no_usable_key"}, f.Code)
}

// verifyLastApplied checks, before any of its changes is skipped, whether the target really committed the transaction at which
// an earlier attempt ended.
func (r *replay) verifyLastApplied(ctx context.Context) error {
	if r.tx.inGap && r.tx.lsn == r.applied && r.carriesDDL() {
		return r.enter(ctx)
	}
	return nil
}

// compareWithoutKeys schedules the relation's table, under whichever name it has now, for a full comparison
// instead of one by key.
func (r *replay) compareWithoutKeys(f *relation) {
	f.unkeyed = true
	if f.now == nil || f.now.Replaced {
		r.whole[f.rel.Table] = true
	}
	if f.now != nil && !f.now.Dropped {
		r.whole[f.now.Rel.Table] = true
	}
}

// checkKey schedules a full comparison for a table whose key has changed within the gap.
func (r *replay) checkKey(f *relation, b *apply.Table) {
	if noted := r.touched.Tables[f.named.Table]; r.recorded && noted != nil && (noted.Whole != b.Whole || !slices.Equal(noted.Columns, b.KeyColumns())) {
		r.compareWithoutKeys(f)
	}
}

// reviseKeys runs after the target has applied all schema changes. Where these have invalidated a table's touched keys, it
// schedules a full comparison instead.
func (r *replay) reviseKeys(ctx context.Context, s *apply.Session) error {
	filled, err := r.compareFilled(ctx)
	if err != nil {
		return err
	}
	if r.recorded {
		s.ForgetTables()
		for name := range r.touched.Tables {
			if _, listed := r.whole[name]; !listed {
				r.whole[name] = false // its keys may still be valid
			}
		}
	}
	partial, err := r.partial(ctx)
	if err != nil {
		return err
	}
	for _, name := range slices.Collect(maps.Keys(r.whole)) {
		tab, err := s.Table(ctx, name)
		if err != nil {
			return err
		}
		if tab != nil && !r.whole[name] && r.keysHold(tab) {
			continue
		}
		r.touched.Forget(name)
		switch {
		case tab == nil:
		case !slices.Contains(partial, name):
			r.compareWhole(tab)
		case slices.Contains(filled, name):
			r.touched.Unchecked = append(r.touched.Unchecked, name)
		}
	}
	return nil
}

// keysHold reports whether the touched keys of a table still identify its rows.
func (r *replay) keysHold(tab *schema.Table) bool {
	noted, since := r.touched.Tables[tab.Name], r.touched.Origins[r.gap.Origin].First
	if noted.Whole && (len(tab.Keys) > 0 || len(noted.Columns) != len(tab.Stored())) || !noted.Whole && tab.KeyOn(noted.Columns) == nil {
		return false
	}
	return !slices.ContainsFunc(noted.Columns, func(name string) bool {
		c, has := tab.Column(name)
		return !has || c.Altered >= since && c.Altered != tab.Created
	})
}
