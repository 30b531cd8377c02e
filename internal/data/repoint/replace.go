package repoint

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/conflict"
	"healer/internal/data/db"
	"healer/internal/data/duplicate"
	"healer/internal/data/gate"
	"healer/internal/data/integrity"
	"healer/internal/data/keyset"
	"healer/internal/data/schema"
)

// errChanged is why a row is left to the next pass.
var errChanged = errors.New("a client has changed the row, or given it a child")

// saveLosers saves the first rows that the node has, and returns the xmin of each by the ID of its verdict.
func (p *pass) saveLosers(ctx context.Context, verdicts []duplicate.Verdict) (map[string]string, error) {
	var present []duplicate.Verdict
	var reads []db.Statement
	for _, v := range verdicts {
		t, err := p.table(ctx, v.Table)
		if err != nil {
			return nil, err
		}
		if t != nil && t.KeyOn(v.Columns) != nil && v.Rows[0].Values != nil {
			present, reads = append(present, v), append(reads, readLoser(t, v, ""))
		}
	}
	got, err := db.AskAll(ctx, p.Conn, reads...)
	if err != nil {
		return nil, err
	}
	xmins := map[string]string{}
	var versions []gate.Saved
	for i, v := range present {
		for _, row := range got[i] {
			xmins[v.ID()], versions = string(row[0]), append(versions, p.loser(v, row))
		}
	}
	return xmins, p.save(ctx, versions)
}

// readLoser selects the xmin, the stamp and the columns of the first row.
func readLoser(t *table, v duplicate.Verdict, lock string) db.Statement {
	return db.Statement{
		SQL:    "SELECT t.xmin, " + db.StampOf("t") + ", " + schema.ColumnList(t.stored) + " FROM " + schema.JoinKeys(t.Table, t.KeyOn(v.Columns)) + lock,
		Params: schema.KeyArrays([]keyset.Key{v.Keys[0]}),
	}
}

// loser describes what readLoser has selected.
func (p *pass) loser(v duplicate.Verdict, row [][]byte) gate.Saved {
	stored, by, why := p.tables[v.Table].stored, db.ParseStamp(string(row[1]), p.authors), conflict.OneThing
	if v.Outcome == duplicate.Replace {
		why = conflict.UniqueValue
	}
	return gate.Saved{
		Table: v.Table, KeyColumns: v.Columns, Key: v.Keys[0], Fate: gate.Deleted, Reason: string(why),
		Author: by.Author, At: by.Time(), Columns: stored, Values: row[2:], Compared: stored,
	}
}

// replace puts the second row in the place of the first, of which the version with that xmin is saved. It reports whether the
// first is still there. A node that lacks both gets the second by replication, or by the comparison.
func (p *pass) replace(ctx context.Context, v duplicate.Verdict, saved string) (stays bool, err error) {
	t, by := p.tables[v.Table], v.Rows[1].Stamp
	by.Author = cmp.Or(by.Author, v.Rows[1].Node)
	if err := p.Begin(ctx, by); err != nil {
		return true, err
	}
	if err = p.exchange(ctx, t, v, saved); err != nil {
		err = cmp.Or(p.exec(ctx, "ROLLBACK"), err)
	} else if err = p.exec(ctx, "COMMIT"); err == nil {
		p.Rows, p.Again = p.Rows+1, true
		return false, nil
	}
	return true, p.survive(err, t, &move{of: v.ID()})
}

// exchange is the transaction of replace. Its lock waits for the clients that are adding a child, and those that come later
// fail at their foreign key.
func (p *pass) exchange(ctx context.Context, t *table, v duplicate.Verdict, saved string) error {
	read := readLoser(t, v, " FOR UPDATE OF t")
	got, err := db.Query(ctx, p.Conn, read.SQL, read.Params...)
	if err != nil || len(got) == 0 {
		return cmp.Or(err, errChanged)
	}
	xmin := string(got[0][0])
	if outdated(v, p.Node, saved, xmin) {
		return errChanged
	}
	if err := p.stillGivesWay(ctx, t, v); err != nil {
		return err
	}
	if xmin != saved {
		if err := p.save(ctx, []gate.Saved{p.loser(v, got[0])}); err != nil {
			return err
		}
	}
	stays, err := p.successor(ctx, t, v, got[0])
	if err != nil {
		return err
	}
	where, params := schema.OneVersion(t.KeyOn(v.Columns), v.Keys[0], xmin, nil)
	if _, err := db.Query(ctx, p.Conn, "DELETE FROM "+t.Only()+" AS t WHERE "+where, params...); err != nil {
		return err
	}
	_, err = p.insert(ctx, t, stays) // a third row in its way has a mark of its own
	return err
}

// outdated reports whether a row that was to go as the earlier of two has been written since. It may be the later one now.
func outdated(v duplicate.Verdict, node, saved, xmin string) bool {
	return v.Outcome == duplicate.Replace && (xmin != saved || node == v.Rows[0].Node && xmin != v.Rows[0].Xmin)
}

// stillGivesWay returns errChanged unless the locked row is in the way of the other, and may go.
func (p *pass) stillGivesWay(ctx context.Context, t *table, v duplicate.Verdict) error {
	inserted, err := p.insert(ctx, t, v.Rows[1].Values)
	if err == nil && inserted {
		return errChanged
	}
	if err != nil || v.Outcome == duplicate.Merge {
		return err
	}
	guard, err := integrity.Open(ctx, p.Conn, p.Node, t.Table, t.KeyOn(v.Columns), false)
	if err != nil {
		return err
	}
	children, err := guard.Children(ctx, p.Conn, []integrity.Write{{Key: v.Keys[0]}})
	if err == nil && len(children) > 0 {
		return errChanged
	}
	return err
}

// insert returns false if another row is in the way.
func (p *pass) insert(ctx context.Context, t *table, row integrity.Row) (bool, error) {
	columns := slices.DeleteFunc(slices.Clone(t.stored), func(name string) bool { _, has := row[name]; return !has })
	names, places := make([]string, len(columns)), make([]string, len(columns))
	for i, name := range columns {
		names[i], places[i] = schema.QuoteIdent(name), "$"+strconv.Itoa(i+1)
	}
	err := p.attempt(ctx, func() error {
		_, err := db.Query(ctx, p.Conn, "INSERT INTO "+t.SQL()+" ("+strings.Join(names, ", ")+") OVERRIDING SYSTEM VALUE VALUES ("+
			strings.Join(places, ", ")+")", valuesOf(row, columns)...)
		return err
	})
	if sqlState(err) == db.UniqueViolation {
		return false, nil
	}
	return err == nil, err
}
