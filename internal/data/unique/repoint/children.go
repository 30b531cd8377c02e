package repoint

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// thatVersion is the WHERE clause that selects exactly the version of a child that was read.
const thatVersion = " WHERE t.tableoid = $1 AND t.ctid = $2 AND t.xmin = $3"

// repoint updates the children of one reference. A child that then collides with another row is deleted, and the two may have
// to be combined in turn.
func (p *pass) repoint(ctx context.Context, children []child) (caused []move, err error) {
	if err := p.save(ctx, versionsOf(children)); err != nil {
		return nil, err
	}
	failures, err := p.change(ctx, children, 1, child.update)
	if err != nil {
		return nil, err
	}
	var added, combined []child
	for i, c := range children {
		err := failures[i]
		if pg, is := errors.AsType[*pgconn.PgError](err); is && pg.Code == db.UniqueViolation {
			var more []move
			more, err = p.collide(ctx, c, pg)
			if err == nil {
				caused, combined = append(caused, more...), append(combined, c)
			}
		} else if err == nil && c.moves() {
			added = append(added, c)
			p.moved(c, c.old, c.repointed)
		}
		if err := p.survive(err, c.child, c.move); err != nil {
			return nil, err
		}
	}
	return caused, p.remove(ctx, combined, additionsOf(added))
}

// remove deletes children that are combined into other rows, after saving them together with versions. Each deletion has the
// time of the child's own last write. If another node has kept this child instead, that version wins, and no comparison
// removes both rows.
func (p *pass) remove(ctx context.Context, children []child, versions []gate.Saved) error {
	for _, c := range children {
		if !c.moves() { // else it is saved as deleted already
			versions = append(versions, c.saved(gate.Deleted))
		}
	}
	if err := p.save(ctx, versions); err != nil {
		return err
	}
	failures, err := p.change(ctx, children, 0, func(c child) db.Statement {
		return db.Statement{SQL: "DELETE FROM " + c.child.Only() + " AS t" + thatVersion, Params: c.place}
	})
	for i, failure := range failures {
		err = cmp.Or(err, p.survive(failure, children[i].child, children[i].move))
	}
	return err
}

func (c child) update() db.Statement {
	sets := make([]string, len(c.columns))
	for i, name := range c.columns {
		sets[i] = schema.QuoteIdent(name) + " = $" + strconv.Itoa(len(c.place)+i+1)
	}
	return db.Statement{SQL: "UPDATE " + c.child.Only() + " AS t SET " + strings.Join(sets, ", ") + thatVersion, Params: slices.Concat(c.place, c.to)}
}

// change runs a statement for each child, with a commit time of later microseconds after the child's last write. It returns
// each statement's error.
func (p *pass) change(ctx context.Context, children []child, later int64, statement func(child) db.Statement) ([]error, error) {
	var statements []db.Statement
	var stamps []keyset.Stamp
	for _, c := range children {
		statements, stamps = append(statements, statement(c)), append(stamps, keyset.Stamp{At: c.by.At + later, Author: cmp.Or(c.by.Author, p.Node)})
	}
	if p.rehearsal {
		return p.try(ctx, statements)
	}
	answers, err := p.WriteEach(ctx, statements, stamps)
	failures := make([]error, len(answers))
	for i, a := range answers {
		failures[i] = a.Err
		if len(a.Rows) == 0 {
			failures[i] = cmp.Or(a.Err, errChanged)
		} else if a.Err == nil {
			p.Rows, p.Again = p.Rows+1, true
		}
	}
	return failures, err
}

// try replaces change in a rehearsal: it rolls back after each statement.
func (p *pass) try(ctx context.Context, statements []db.Statement) ([]error, error) {
	var all []db.Statement
	for _, s := range statements {
		all = append(all, s, db.Statement{SQL: "ROLLBACK TO " + rehearsed})
	}
	answers, failures := db.Ask(ctx, p.Conn, all...), make([]error, len(statements))
	for i := range failures {
		if err := answers[2*i+1].Err; err != nil {
			return nil, err
		}
		failures[i] = answers[2*i].Err
	}
	return failures, nil
}

// moves reports whether the child gets another key.
func (c child) moves() bool { return !slices.Equal(c.child.keyOf(c.old), c.child.keyOf(c.repointed)) }

func (p *pass) moved(c child, rows ...integrity.Row) {
	if p.rehearsal || c.child.key == nil {
		return
	}
	p.calling.Lock()
	defer p.calling.Unlock()
	for _, row := range rows {
		for _, name := range slices.Compact([]topology.TableName{c.child.Name, c.partition}) { // either may be the one that is published
			p.Moved(name, c.child.keyColumns(), c.child.keyOf(row))
		}
	}
}
