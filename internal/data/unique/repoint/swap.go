package repoint

import (
	"context"
	"slices"

	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// swap is a fast path for replace. It handles the first rows that are unchanged since their review, with one round trip for
// each origin. saved is the result of saveLosers, from which swap deletes the rows that it has replaced. Failures are left to
// replace, which finds out their cause.
func (p *pass) swap(ctx context.Context, verdicts []duplicate.Verdict, saved map[string][][]byte) error {
	var ids []string
	var statements []db.Statement
	var stamps []keyset.Stamp
	for _, v := range verdicts {
		t, row := p.tables[v.Table], saved[v.ID()]
		if row == nil || !p.asReviewed(t, v, row) {
			continue
		}
		where, params := schema.OneVersion(t.KeyOn(v.Columns), v.Keys[0], string(row[0]), nil)
		s := t.insertion(v.Rows[1].Values, params)
		s.SQL = "WITH gone AS (DELETE FROM " + t.Only() + " AS t WHERE " + where + " RETURNING true) " + s.SQL + " FROM gone"
		ids, statements, stamps = append(ids, v.ID()), append(statements, s), append(stamps, secondWrite(v))
	}
	answers, err := p.WriteEach(ctx, statements, stamps)
	for i, a := range answers {
		if a.Err == nil && len(a.Rows) > 0 {
			delete(saved, ids[i])
			p.Rows, p.Again = p.Rows+1, true
		}
	}
	return err
}

// asReviewed reports whether the row can be removed without further checks: it is still the version that collides with the
// second row, has no write to carry over, and has no child that would be orphaned.
func (p *pass) asReviewed(t *table, v duplicate.Verdict, row [][]byte) bool {
	xmin, sameValue := string(row[0]), func(a, b []byte) bool { return (a == nil) == (b == nil) && string(a) == string(b) }
	return slices.EqualFunc(row[2:], valuesOf(v.Rows[0].Values, t.stored), sameValue) && !outdated(v, p.Node, xmin, xmin) &&
		!mayPassOn(v, db.ParseStamp(string(row[1]), p.authors)) && (v.Outcome == duplicate.Combine || len(t.Incoming) == 0)
}
