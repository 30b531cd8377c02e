package deploy

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/agreed"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
	"healer/postgres/mark"
)

// mark leaves the marks for changes in their transaction. There is one for each peer, because one that is away is looked
// after when it is back.
func (r *Run) mark(ctx context.Context, conn *pgconn.PgConn, node string, changes []ddl.Change, columns ...mark.Schema) error {
	if !concernRows(changes) {
		return nil
	}
	got, err := db.Query(ctx, conn, `SELECT pg_current_xact_id()::xid`)
	if err != nil {
		return err
	}
	var xid int64
	if err := db.Numbers(got[0], &xid); err != nil {
		return err
	}
	var names []string
	for _, m := range append(columns, mark.Schema{}) {
		for _, m.Peer = range r.Config.Names() {
			if m.XID = uint32(xid); m.Peer != node { //nolint:gosec // an xid
				names = append(names, m.Name(r.Servers[node].Database()))
			}
		}
	}
	return createMarks(ctx, conn, names)
}

func createMarks(ctx context.Context, conn *pgconn.PgConn, names []string) error {
	_, err := db.Query(ctx, conn, `SELECT pg_replication_origin_create(name) FROM (SELECT DISTINCT unnest($1::text[])) n(name)
		WHERE NOT EXISTS (SELECT FROM pg_replication_origin WHERE roname = name)`, db.TextArray(names))
	return err
}

// marks returns those of a node that can be dealt with now, without those for rows in doubt.
func (r *Run) marks(ctx context.Context, node string) ([]mark.Schema, error) {
	all, err := agreed.Marks(ctx, r.Servers[node])
	return slices.DeleteFunc(all, func(m mark.Schema) bool { return !slices.Contains(r.Sound, m.Peer) || isDoubt(m) }), err
}

// unmark removes those of a node's marks that done selects.
func (r *Run) unmark(ctx context.Context, node string, done func(mark.Schema) bool) error {
	marks, err := r.marks(ctx, node)
	if err != nil {
		return err
	}
	return r.forget(ctx, node, slices.DeleteFunc(marks, func(m mark.Schema) bool { return !done(m) }))
}

func (r *Run) forget(ctx context.Context, node string, marks []mark.Schema) error {
	for _, m := range marks {
		if err := r.Engine.ForgetMark(ctx, node, m.Peer, m.Name(r.Servers[node].Database())); err != nil {
			return err
		}
	}
	return nil
}

// release lets the last changes of the old shape arrive, refreshes what had to wait for a drop, and removes the marks. It
// fails for as long as rows are in doubt.
func (r *Run) release(ctx context.Context, author string) (executor.Result, error) {
	res, err := r.catchUp(ctx, author)
	if err == nil && r.drops() {
		_, err = r.copyTables(ctx, false)
	}
	for _, node := range r.Sound {
		if err == nil {
			err = r.unmark(ctx, node, func(m mark.Schema) bool { return m.Table == 0 })
		}
	}
	if err == nil {
		err = r.doubtsLeft(ctx)
	}
	return res, err
}
