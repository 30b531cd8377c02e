package repoint

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Until the rows are combined on its node, a client may still update the row that will be removed. Both rows are the same
// thing, so that write must win if it is the last. The kept row gets its values and its commit time, and the final comparison
// copies them to the other nodes.

// successor returns the row that replaces the first row, which readRows has selected and locked. If the first row has the last
// write, the open transaction gets that write's commit time, which is also returned. Otherwise the returned time is 0.
func (p *pass) successor(ctx context.Context, t *table, v duplicate.Verdict, loser [][]byte) (integrity.Row, int64, error) {
	stays := v.Rows[1].Values
	if !mayPassOn(v, db.ParseStamp(string(loser[1]), p.authors)) {
		return stays, 0, nil
	}
	last, err := p.lastWrite(ctx, t, v, 0)
	if err != nil || !last.Dated() || !mayPassOn(v, last.Stamp) {
		return stays, 0, err
	}
	row := maps.Clone(stays)
	for name, value := range integrity.RowOf(t.stored, loser[2:]) {
		referenced := slices.ContainsFunc(t.Incoming, func(f schema.ForeignKey) bool { return slices.Contains(f.ParentColumns, name) })
		if !referenced && !slices.Contains(v.Columns, name) {
			row[name] = value
		}
	}
	// Keep the origin, or two nodes would seem to have inserted the key.
	return row, last.Stamp.At, p.Restamp(ctx, last.Stamp.At)
}

// overwrite writes such a row on a node that has an earlier version of the second row, as when a new row is combined into an
// old one.
func (p *pass) overwrite(ctx context.Context, t *table, v duplicate.Verdict, row integrity.Row, at int64) error {
	old, err := p.lockRow(ctx, t, v, 1)
	if err != nil || old == nil {
		return err
	}
	if last, err := p.lastWrite(ctx, t, v, 1); err != nil || last.Stamp.At >= at {
		return err
	}
	// Save it with the reason of the comparison that would otherwise have replaced it, so that undoing the combination skips it.
	s := p.loser(v, old)
	s.Key, s.Fate, s.Reason, s.Stands = v.Keys[1], gate.Overwritten, string(conflict.ByPolicy), schema.Digest(valuesOf(row, s.Compared))
	if err := p.save(ctx, []gate.Saved{s}); err != nil {
		return err
	}
	where, params := schema.OneVersion(t.KeyOn(v.Columns), v.Keys[1], string(old[0]), nil)
	var sets []string
	for _, name := range t.stored {
		if c, _ := t.Column(name); !c.GeneratedAlways {
			params = append(params, row[name])
			sets = append(sets, schema.QuoteIdent(name)+" = $"+strconv.Itoa(len(params)))
		}
	}
	_, err = p.write(ctx, db.Statement{SQL: "UPDATE " + t.Only() + " AS t SET " + strings.Join(sets, ", ") + " WHERE " + where, Params: params})
	return err
}

// mayPassOn reports whether a write to the first row has to be carried over to the second.
func mayPassOn(v duplicate.Verdict, write keyset.Stamp) bool {
	return v.Outcome == duplicate.Combine && v.Since != 0 && write.At > max(v.Since, v.Rows[1].Stamp.At)
}

// lastWrite finds out when the first (0) or second (1) row was really written. Its commit timestamp alone may be that of a
// table rewrite.
func (p *pass) lastWrite(ctx context.Context, t *table, v duplicate.Verdict, which int) (last conflict.Version, err error) {
	key, keys := t.KeyOn(v.Columns), []keyset.Key{v.Keys[which]}
	sql := "SELECT " + evidence.VersionOf("t.xmin", "NULL") + " FROM " + schema.JoinKeys(t.Table, key)
	err = evidence.ReadVersions(ctx, p.Conn, p.authors, sql, schema.KeyArrays(keys), func(_ int, found conflict.Version) { last = found })
	if err == nil {
		err = p.evidenceNode.Date(ctx, t.Table, key, keys, []*conflict.Version{&last})
	}
	return last, err
}
