package repoint

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// errChanged is why a row is left to the next pass over the nodes.
var errChanged = errors.New("two rows with the same unique value were not merged yet, because a client has just changed one or added a row that references it; Healer tries again")

// saveLosers saves those of the first rows that the node has. It returns what readRows selected for each, by the ID of its
// verdict.
func (p *pass) saveLosers(ctx context.Context, verdicts []duplicate.Verdict) (map[string][][]byte, error) {
	rows := map[string][][]byte{}
	var versions []gate.Saved
	for _, some := range byTable(verdicts) {
		t, err := p.table(ctx, some[0].Table)
		if err != nil {
			return nil, err
		}
		if t == nil || t.KeyOn(some[0].Columns) == nil {
			continue
		}
		err = p.readRows(ctx, t, some, 0, "", func(v duplicate.Verdict, row [][]byte) {
			rows[v.ID()], versions = row, append(versions, p.loser(v, row))
		})
		if err != nil {
			return nil, err
		}
	}
	return rows, p.save(ctx, versions)
}

// byTable groups the verdicts whose first row is still on some node, by table and key columns.
func byTable(verdicts []duplicate.Verdict) (groups [][]duplicate.Verdict) {
	for _, v := range verdicts {
		at := slices.IndexFunc(groups, func(g []duplicate.Verdict) bool {
			return g[0].Table == v.Table && slices.Equal(g[0].Columns, v.Columns)
		})
		switch {
		case v.Rows[0].Values == nil:
		case at < 0:
			groups = append(groups, []duplicate.Verdict{v})
		default:
			groups[at] = append(groups[at], v)
		}
	}
	return groups
}

// readRows calls found with the xmin, stamp and columns of the first (0) or second (1) row of each verdict in such a group.
func (p *pass) readRows(ctx context.Context, t *table, some []duplicate.Verdict, which int, lock string, found func(duplicate.Verdict, [][]byte)) error {
	keys := make([]keyset.Key, len(some))
	for i, v := range some {
		keys[i] = v.Keys[which]
	}
	got, err := db.Query(ctx, p.Conn, "SELECT k.i, t.xmin, "+db.StampOf("t")+", "+schema.ColumnList(t.stored)+
		" FROM "+schema.JoinKeys(t.Table, t.KeyOn(some[0].Columns))+lock, schema.KeyArrays(keys)...)
	for _, row := range got {
		var i int64
		if err := db.Numbers(row, &i); err != nil {
			return err
		}
		found(some[i-1], row[1:])
	}
	return err
}

// lockRow is readRows for one row that is to be written. It returns nil if the node lacks it.
func (p *pass) lockRow(ctx context.Context, t *table, v duplicate.Verdict, which int) (locked [][]byte, err error) {
	err = p.readRows(ctx, t, []duplicate.Verdict{v}, which, " FOR UPDATE OF t", func(_ duplicate.Verdict, row [][]byte) { locked = row })
	return locked, err
}

// loser returns the saved form of a first row that readRows has selected.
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

// replace replaces the first row with the second. saved is the xmin of the version that has been saved. It reports whether the
// first row still exists. A node that has neither row gets the second by replication, or from the comparison.
func (p *pass) replace(ctx context.Context, v duplicate.Verdict, saved string) (stays bool, err error) {
	t := p.tables[v.Table]
	if err := p.Begin(ctx, secondWrite(v)); err != nil {
		return true, err
	}
	err = p.exchange(ctx, t, v, saved)
	if err != nil {
		err = cmp.Or(p.exec(ctx, "ROLLBACK"), err)
	} else {
		err = p.exec(ctx, "COMMIT")
	}
	if err == nil {
		p.Rows, p.Again = p.Rows+1, true
		return false, nil
	}
	return true, p.survive(err, t, &move{of: v.ID()})
}

// secondWrite is the stamp with which a node gets the second row.
func secondWrite(v duplicate.Verdict) keyset.Stamp {
	return keyset.Stamp{At: v.Rows[1].Stamp.At, Author: cmp.Or(v.Rows[1].Stamp.Author, v.Rows[1].Node)}
}

// exchange runs the statements of replace's transaction. Its row lock waits for clients that are adding a child, and later
// ones fail on their foreign key.
func (p *pass) exchange(ctx context.Context, t *table, v duplicate.Verdict, saved string) error {
	loser, err := p.lockRow(ctx, t, v, 0)
	if err != nil || loser == nil {
		return cmp.Or(err, errChanged)
	}
	xmin := string(loser[0])
	if outdated(v, p.Node, saved, xmin) {
		return errChanged
	}
	if v.Outcome == duplicate.Combine {
		err = stillReferenced(t, v, loser)
	} else {
		err = p.stillGivesWay(ctx, t, v)
	}
	if err != nil {
		return err
	}
	if xmin != saved {
		if err := p.save(ctx, []gate.Saved{p.loser(v, loser)}); err != nil {
			return err
		}
	}
	stays, passed, err := p.successor(ctx, t, v, loser)
	if err != nil {
		return err
	}
	where, params := schema.OneVersion(t.KeyOn(v.Columns), v.Keys[0], xmin, nil)
	if _, err := db.Query(ctx, p.Conn, "DELETE FROM "+t.Only()+" AS t WHERE "+where, params...); err != nil {
		return err
	}
	inserted, err := p.write(ctx, t.insertion(stays, nil)) // a third row that collides with it is a separate duplicate
	if err != nil || inserted || passed == 0 {
		return err
	}
	return p.overwrite(ctx, t, v, stays, passed)
}

// outdated reports whether a row that lost as the earlier of two has been written since, and so may now be the later one.
func outdated(v duplicate.Verdict, node, saved, xmin string) bool {
	return v.Outcome == duplicate.Replace && (xmin != saved || node == v.Rows[0].Node && xmin != v.Rows[0].Xmin)
}

// stillReferenced returns errChanged if the children of the locked row now reference it by a value that the servers' record of
// the duplicate does not have. Whether the rows still collide does not matter, because other nodes may already have moved the
// children.
func stillReferenced(t *table, v duplicate.Verdict, loser [][]byte) error {
	now, _ := duplicate.Referenced(t.Incoming, v.Columns, integrity.RowOf(t.stored, loser[2:]), v.Rows[1].Values) // Review reports the error
	for name, values := range now {
		if marked, known := v.Referenced[name]; known && marked[0] != values[0] {
			return errChanged
		}
	}
	return nil
}

// stillGivesWay returns errChanged unless the locked row still collides with the other, and has no children.
func (p *pass) stillGivesWay(ctx context.Context, t *table, v duplicate.Verdict) error {
	if inserted, err := p.write(ctx, t.insertion(v.Rows[1].Values, nil)); err != nil || inserted {
		return cmp.Or(err, errChanged)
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

// write runs a statement, and returns false on a unique violation.
func (p *pass) write(ctx context.Context, s db.Statement) (bool, error) {
	err := p.attempt(ctx, func() error {
		_, err := db.Query(ctx, p.Conn, s.SQL, s.Params...)
		return err
	})
	if sqlState(err) == db.UniqueViolation {
		return false, nil
	}
	return err == nil, err
}

// insertion returns an INSERT for a row, with its values appended to params. A FROM clause may be appended to the SQL.
func (t *table) insertion(row integrity.Row, params [][]byte) db.Statement {
	var names, places []string
	for _, name := range t.stored {
		if value, has := row[name]; has {
			params = append(params, value)
			names, places = append(names, schema.QuoteIdent(name)), append(places, "$"+strconv.Itoa(len(params)))
		}
	}
	return db.Statement{
		SQL: "INSERT INTO " + t.SQL() + " (" + strings.Join(names, ", ") + ") OVERRIDING SYSTEM VALUE SELECT " + strings.Join(places, ", "), Params: params,
	}
}
