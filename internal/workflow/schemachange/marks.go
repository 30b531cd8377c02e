package schemachange

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/server/db"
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

// marksOfNodes has the marks at one moment. A recorded change may add others at any time, so a step removes only those that it has read.
type marksOfNodes map[string][]mark.Schema

func (r *Run) allMarks(ctx context.Context) (_ marksOfNodes, err error) {
	all := marksOfNodes{}
	for _, node := range r.Sound {
		if all[node], err = r.marks(ctx, node); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// settledMarks returns the marks when every recorded change that has left one for a column has reached all sound nodes. Without its mark,
// a node would be taken to have had the new shape all along.
func (r *Run) settledMarks(ctx context.Context) (marksOfNodes, error) {
	for known := map[uint32]bool{}; ; {
		all, err := r.allMarks(ctx)
		before := len(known)
		for _, marks := range all {
			for _, m := range marks {
				if m.Column != 0 && isRecorded(m) {
					known[m.Meaning.Since] = true
				}
			}
		}
		if err != nil || len(known) == before {
			return all, err
		}
		if err := r.barrier(ctx); err != nil {
			return nil, err
		}
	}
}

// unmark removes those of the marks that done selects.
func (r *Run) unmark(ctx context.Context, all marksOfNodes, done func(mark.Schema) bool) error {
	for node, marks := range all {
		if err := r.forget(ctx, node, slices.DeleteFunc(slices.Clone(marks), func(m mark.Schema) bool { return !done(m) })); err != nil {
			return err
		}
	}
	return nil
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
	marks, err := r.allMarks(ctx)
	if err != nil {
		return executor.Result{}, err
	}
	res, err := r.catchUp(ctx, author)
	if err == nil && r.drops() {
		_, err = r.copyTables(ctx, false)
	}
	if err == nil {
		err = r.unmark(ctx, marks, func(m mark.Schema) bool { return m.Table == 0 })
	}
	if err == nil {
		err = r.doubtsLeft(ctx)
	}
	return res, err
}
