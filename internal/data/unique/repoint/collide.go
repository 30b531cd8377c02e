package repoint

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/integrity"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/schema"
	"healer/topology"
)

// distinctRows is the error for a child that cannot be combined with the row that it would collide with.
type distinctRows struct{ error }

// collide handles a child that would duplicate an existing child of the other parent, as when a product has both of the tags
// being combined. If the two children describe the same thing, it returns no error, and the caller deletes this one.
func (p *pass) collide(ctx context.Context, c child, pg *pgconn.PgError) (caused []move, err error) {
	t := c.child
	index, row, err := p.holder(ctx, t, pg)
	if err != nil {
		return nil, err
	}
	if err := p.oneThing(ctx, c, index, row); err != nil {
		return nil, err
	}
	if t.key != nil && len(t.Incoming) > 0 {
		d := topology.Duplicate{
			State: topology.DuplicateMerging, Table: t.Name, Columns: t.keyColumns(), Keys: [2][]string{t.keyOf(c.old), t.keyOf(row)},
			Nodes: c.Nodes, Unique: strings.Join(index, ", "), Ordered: c.Ordered,
		}
		d.Referenced, err = duplicate.Referenced(t.Incoming, d.Columns, c.old, row)
		if err != nil {
			return nil, distinctRows{err}
		}
		caused = []move{{Duplicate: d, of: c.of}}
		if !p.rehearsal {
			p.calling.Lock()
			err = p.Merging(ctx, d)
			p.calling.Unlock()
		}
	}
	p.moved(c, c.old, row)
	return caused, err
}

// holder returns the index of a unique violation, and the row that has the value.
func (p *pass) holder(ctx context.Context, t *table, pg *pgconn.PgError) (index []string, row integrity.Row, err error) {
	var values [][]byte
	err = p.attempt(ctx, func() (err error) {
		index, values, err = p.indexes.ReadHolder(ctx, p.Conn, pg, t.stored)
		return err
	})
	switch {
	case err != nil:
		return nil, nil, err
	case index == nil:
		return nil, nil, pg
	case values == nil:
		return nil, nil, errChanged
	}
	return index, integrity.RowOf(t.stored, values), nil
}

// oneThing returns distinctRows unless the child may be combined into the other row. If an operator has said that the parents
// are the same thing, then so are children of which a parent can have only one.
func (p *pass) oneThing(ctx context.Context, c child, index []string, row integrity.Row) error {
	t := c.child
	onlyChild := !slices.ContainsFunc(index, func(name string) bool {
		return !slices.ContainsFunc(c.columns, func(column string) bool { return name == column || name == schema.QuoteIdent(column) })
	})
	if c.Ordered && onlyChild || slices.Contains(p.listed, t.Name) {
		return nil
	}
	if t.likeness == nil {
		var key []string
		if t.key != nil {
			key = t.keyColumns()
		}
		likeness, err := duplicate.ReadLikeness(ctx, p.Conn, t.Table, key, t.Outgoing)
		if err != nil {
			return err
		}
		t.likeness = &likeness
	}
	if why := t.likeness.Difference(c.repointed, row); why != "" {
		return distinctRows{fmt.Errorf("merging the duplicates would violate a unique key of table %s: "+
			"two of its rows would have the same value of (%s), and %s; change or delete one of them", t.Name, strings.Join(index, ", "), why)}
	}
	return nil
}
