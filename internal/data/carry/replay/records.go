package replay

import (
	"context"
	"errors"
	"maps"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// Where T receives the journal, schema changes are among the changes of the gap. T's tables then pass through the shapes that the
// log describes, so a change is applied under its logged names unless T's table has been altered since. The keys of such a change
// may mean nothing in the end: its table is compared as a whole instead.

// journaled reports whether T receives the journal.
func (r *replay) journaled() bool { return r.tables[schema.Journal()] }

// record handles a row of the journal.
func (r *replay) record(ctx context.Context, m *wal.Change) error {
	if m.Kind != wal.MsgInsert || !r.journaled() {
		return nil
	}
	if r.recorded = true; !r.tx.inGap {
		return nil
	}
	if err := r.enter(ctx); err != nil || !r.tx.apply {
		return err
	}
	r.tx.bytes += int64(len(m.Raw))
	r.relations = wal.PerRelation[relation]{}
	clear(r.latest)
	return r.target.Record(ctx, m.New)
}

// learn adds a table to T's if a record has subscribed T to it, or has given it that name.
func (r *replay) learn(ctx context.Context, name topology.TableName) error {
	if r.tables[name] || !r.journaled() || !r.recorded && !r.tx.apply {
		return nil
	}
	subscribed, err := r.target.Subscribed(ctx, name)
	r.tables[name] = subscribed
	return err
}

// asLogged reports that T has not had what was done to the table since the change.
func (m migration) asLogged() bool {
	if _, err := wal.Bind(m.node, m.rel, m.old); err != nil {
		return false
	}
	return m.lacks() != "" || m.old.Named <= m.at && !slices.ContainsFunc(m.old.Columns, func(c schema.Column) bool { return c.Altered > m.at })
}

// placeAsLogged is place for a relation that has other names on S now, or that T's table may be ahead of. It reports whether that is done.
func (r *replay) placeAsLogged(m migration) bool {
	switch f := m.relation; {
	case !r.journaled():
		return false
	case r.tx.apply && m.asLogged():
		if f.named = f.rel; f.migrated() {
			r.forgoKeys(f)
		}
		return true
	case !r.tx.apply && f.migrated() && (r.tx.inGap || m.doubt() != "" || m.unclear() != nil):
		r.setAside(f)
		return true
	}
	return false
}

// setAside passes over changes that T need not apply, and that are in another shape than its table.
func (r *replay) setAside(f *relation) {
	f.ignore()
	if f.aside = true; r.tx.inGap || r.touched.Tables[f.named.Table] != nil {
		r.forgoKeys(f)
	}
}

// outdated reports whether a change that T need not apply has failed only because records have given its table another shape.
func (r *replay) outdated(err error) bool {
	f, is := errors.AsType[*topology.Fault](err)
	return is && r.journaled() && !r.tx.apply && slices.Contains([]string{"table_missing", "column_missing", "no_usable_key"}, f.Code)
}

// resolve finds out, before anything is passed over, whether T really has the transaction at which an earlier attempt has ended.
func (r *replay) resolve(ctx context.Context) error {
	if r.tx.inGap && r.tx.lsn == r.applied && r.journaled() {
		return r.enter(ctx)
	}
	return nil
}

// forgoKeys has what has become of a relation compared as a whole.
func (r *replay) forgoKeys(f *relation) {
	f.unkeyed = true
	if f.now == nil || f.now.Replaced {
		r.whole[f.rel.Table] = true
	}
	if f.now != nil && !f.now.Dropped {
		r.whole[f.now.Rel.Table] = true
	}
}

// checkKey forgoes the keys of a table that has got another one within the gap.
func (r *replay) checkKey(f *relation, b *apply.Table) {
	if noted := r.touched.Tables[f.named.Table]; r.recorded && noted != nil && (noted.Whole != b.Whole || !slices.Equal(noted.Columns, b.KeyColumns())) {
		r.forgoKeys(f)
	}
}

// reviseKeys replaces the keys that schema changes have made useless, when T has had all of these.
func (r *replay) reviseKeys(ctx context.Context, s *apply.Session) error {
	if r.recorded {
		s.ForgetTables()
		for name := range r.touched.Tables {
			if _, listed := r.whole[name]; !listed {
				r.whole[name] = false // its keys may still hold
			}
		}
	}
	for _, name := range slices.Collect(maps.Keys(r.whole)) {
		tab, err := s.Table(ctx, name)
		if err != nil {
			return err
		}
		if tab != nil && !r.whole[name] && r.keysHold(tab) {
			continue
		}
		if r.touched.Forget(name); tab != nil {
			r.compareWhole(tab)
		}
	}
	return nil
}

// keysHold reports whether the touched keys of a table still name its rows.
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
