package replay

import (
	"bytes"
	"context"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
)

// carry handles one row change from the gap (the transactions that the target was missing). It records the row's keys, so that
// the row can be compared afterwards, and applies the change unless the target has it already.
func (r *replay) carry(ctx context.Context, f *relation, m *wal.Change) error {
	b, err := r.binding(ctx, f)
	if err != nil {
		return err
	}
	if b == nil {
		r.leftOut(f)
		return nil
	}
	c, id, err := r.change(b, m)
	if r.outdated(err) {
		r.skipRelation(f)
		return nil
	}
	if err != nil {
		return err
	}
	if pass, err := r.gap.Sift.passes(ctx, c); err != nil {
		return err
	} else if !pass {
		r.leftOut(f)
		return nil
	}
	if err := r.enter(ctx); err != nil {
		return err
	}
	if !f.unkeyed {
		r.touch(c, id)
	}
	r.tx.changes++
	r.tx.bytes += int64(len(m.Raw))
	r.repeatOutcome(c)
	if r.touched.Err != nil || !r.tx.apply {
		return r.touched.Err
	}
	return r.target.Change(ctx, c)
}

// touch records the rows that one of the gap's row changes has written.
func (r *replay) touch(c *apply.Change, id []byte) {
	by := keyset.Stamp{At: r.tx.time, Author: r.gap.Origin}
	tab := c.Table.Note(r.touched)
	note := func(id []byte, deleted bool) {
		r.touched.Note(tab, id, r.gap.Source, c.Kind == wal.MsgInsert, deleted, by)
	}
	if !c.Moved {
		note(id, c.Kind == wal.MsgDelete)
		return
	}
	note(id, true)
	if moved, ok := c.MovedTo(); ok {
		note([]byte(moved.Encode()), false)
		return
	}
	note(id, false)
}

// leftOut counts a row change in the gap whose table the target does not replicate from the origin.
func (r *replay) leftOut(f *relation) {
	if r.tx.inGap && !f.unkeyed {
		r.report.Table(f.named.Table.String()).LeftOut++
	}
}

// change decodes a change of a row. The returned key is the encoded one from before the
// change, valid until the next call.
func (r *replay) change(b *apply.Table, m *wal.Change) (*apply.Change, []byte, error) {
	c := &r.row
	*c = apply.Change{Kind: m.Kind, Table: b, Old: m.Old, New: m.New, Raw: m.Raw}
	if m.Kind != wal.MsgInsert && !b.Updates {
		return nil, nil, r.stop("no_usable_key", b,
			"make the table's primary key its replica identity on every node",
			"cannot replay an UPDATE or DELETE: the replica identity does not include the key %q", b.KeyColumns())
	}
	if b.Whole && m.Kind != wal.MsgInsert && m.OldKind != 'O' {
		return nil, nil, r.malformed("an UPDATE or DELETE on table %s does not include the whole old row", b.Rel.Table)
	}
	var hasNew, hasOld bool
	if m.New != nil {
		r.newID, hasNew = b.AppendKey(r.newID[:0], c.After())
	}
	if m.Old != nil {
		r.oldID, hasOld = b.AppendKey(r.oldID[:0], m.Old)
	}
	switch {
	case m.Kind == wal.MsgInsert && hasNew, m.Kind == wal.MsgUpdate && m.OldKind == 0 && hasNew:
		return c, r.newID, nil
	case m.Kind == wal.MsgDelete && hasOld:
		return c, r.oldID, nil
	case m.Kind == wal.MsgUpdate && hasOld:
		c.Moved = !hasNew || !bytes.Equal(r.oldID, r.newID)
		return c, r.oldID, nil
	default:
		return nil, nil, r.malformed("a row of table %s has no key", b.Rel.Table)
	}
}

// watch handles a change that is not in the gap. If it deletes a row that the gap wrote, that is recorded, so that Verify can
// distinguish a deleted row from a lost one. If it changes the row's key, the new key is recorded as well: the target may have
// skipped the change because it lacked the row.
func (r *replay) watch(ctx context.Context, f *relation, m *wal.Change) error {
	rel := f.named
	if m.Kind == wal.MsgInsert || m.OldKind == 0 || r.touched.Tables[rel.Table] == nil {
		return nil
	}
	b, err := r.binding(ctx, f)
	if b == nil || err != nil {
		return err
	}
	c, id, err := r.change(b, m)
	switch {
	case r.outdated(err):
		return nil
	case err != nil || f.unkeyed || c.Kind != wal.MsgDelete && !c.Moved:
		return err
	}
	e := r.touched.Find(rel.Table, keyset.DecodeKey(string(id)))
	if e == nil {
		return r.touched.Err
	}
	e.Deleted(keyset.Stamp{At: r.tx.time, Author: r.gap.author(r.tx.origin)})
	if moved, ok := c.MovedTo(); ok {
		r.touched.Add(rel.Table, b.KeyColumns(), moved, r.gap.Source)
	}
	return r.touched.Err
}

// truncate applies a TRUNCATE in the gap to the target's tables. For any other TRUNCATE, it only records that rows that the gap
// wrote may have been deleted.
func (r *replay) truncate(ctx context.Context, m *wal.Change) error {
	by := keyset.Stamp{At: r.tx.time, Author: r.gap.author(r.tx.origin)}
	for _, rel := range m.Truncated {
		if err := r.follow(ctx, r.relation(rel)); err != nil {
			return err
		}
	}
	for _, rel := range m.Truncated {
		f := r.relation(rel)
		b, err := r.binding(ctx, f)
		if err != nil {
			return err
		}
		if b == nil {
			r.leftOut(f)
			continue
		}
		if !r.tx.inGap {
			// Rows that the gap did not touch are not compared.
			b.Note(r.touched).Truncated(by)
			continue
		}
		if err := r.enter(ctx); err != nil {
			return err
		}
		tab := b.Note(r.touched)
		tab.Truncated(by)
		tab.Sweep = true
		if !r.tx.apply {
			continue
		}
		for _, r.row = range b.Truncate(m.RestartIdentity) {
			if err := r.target.Change(ctx, &r.row); err != nil {
				return err
			}
		}
	}
	return nil
}
