package repoint

import (
	"context"
	"maps"
	"slices"

	"healer/internal/data/conflict"
	"healer/internal/data/db"
	"healer/internal/data/duplicate"
	"healer/internal/data/evidence"
	"healer/internal/data/integrity"
	"healer/internal/data/keyset"
	"healer/internal/data/schema"
)

// Until its node is merged, a client may still update the row that goes. That is a write of the one thing, and stands if it is
// the last. The row that stays gets its values and its time, and the comparison that ends the merge takes it to the other nodes.

// successor returns the row that takes the place of the locked first one, which readLosers has selected. If that has the last
// write, the open transaction gets its time.
func (p *pass) successor(ctx context.Context, t *table, v duplicate.Verdict, loser [][]byte) (integrity.Row, error) {
	stays := v.Rows[1].Values
	if !mayPassOn(v, db.ParseStamp(string(loser[1]), p.authors)) {
		return stays, nil
	}
	last, err := p.lastWrite(ctx, t, v)
	if err != nil || !last.Dated() || !mayPassOn(v, last.Stamp) {
		return stays, err
	}
	row := maps.Clone(stays)
	for name, value := range integrity.RowOf(t.stored, loser[2:]) {
		referenced := slices.ContainsFunc(t.Incoming, func(f schema.ForeignKey) bool { return slices.Contains(f.ParentColumns, name) })
		if !referenced && !slices.Contains(v.Columns, name) {
			row[name] = value
		}
	}
	// The author stays: else two nodes would seem to have inserted the key.
	return row, p.Restamp(ctx, last.Stamp.At)
}

// mayPassOn reports whether a write of the first row is one that the second has to take.
func mayPassOn(v duplicate.Verdict, write keyset.Stamp) bool {
	return v.Outcome == duplicate.Merge && v.Since != 0 && write.At > max(v.Since, v.Rows[1].Stamp.At)
}

// lastWrite dates the first row. Its commit timestamp alone may be that of a table rewrite.
func (p *pass) lastWrite(ctx context.Context, t *table, v duplicate.Verdict) (last conflict.Version, err error) {
	key, keys := t.KeyOn(v.Columns), []keyset.Key{v.Keys[0]}
	sql := "SELECT " + evidence.VersionOf("t.xmin", "NULL") + " FROM " + schema.JoinKeys(t.Table, key)
	err = evidence.ReadVersions(ctx, p.Conn, p.authors, sql, schema.KeyArrays(keys), func(_ int, found conflict.Version) { last = found })
	if err == nil {
		err = p.witness.Date(ctx, t.Table, key, keys, []*conflict.Version{&last})
	}
	return last, err
}
