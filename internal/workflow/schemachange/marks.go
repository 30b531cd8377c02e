package schemachange

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/db"
	"healer/postgres/mark"
)

// mark creates the marks (records on the server of the work that is left) for changes, in the transaction that makes them. There
// is one mark for each peer, so that a peer which is away can be handled when it returns.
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
			m.XID = uint32(xid) //nolint:gosec // an xid
			if m.Peer != node {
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

// marks returns a node's marks that can be handled now, excluding those for rows whose correct values are unknown (see
// doubts.go).
func (r *Run) marks(ctx context.Context, node string) ([]mark.Schema, error) {
	all, err := agreed.Marks(ctx, r.Servers[node])
	return slices.DeleteFunc(all, func(m mark.Schema) bool { return !slices.Contains(r.Sound, m.Peer) || isDoubt(m) }), err
}

// marksOfNodes is a snapshot of all nodes' marks. A recorded change can add more at any time, so a step removes only the marks
// that it has read.
type marksOfNodes map[string][]mark.Schema

func (r *Run) allMarks(ctx context.Context) (_ marksOfNodes, err error) {
	all := marksOfNodes{}
	for _, node := range r.Sound {
		all[node], err = r.marks(ctx, node)
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// stableMarks waits until every recorded change that left a column mark has reached all nodes whose links work, and then returns
// the marks. A node without its mark would be assumed to have had the new table definition all along.
func (r *Run) stableMarks(ctx context.Context) (marksOfNodes, error) {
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

// unmark removes the marks for which done returns true.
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

// release waits for the last rows written under the old table definition, refreshes the subscriptions that had to wait for a
// drop, and removes the marks. It fails as long as the correct values of any rows are unknown (see doubts.go).
func (r *Run) release(ctx context.Context, origin string) (executor.Result, error) {
	marks, err := r.allMarks(ctx)
	if err != nil {
		return executor.Result{}, err
	}
	res, err := r.catchUp(ctx, origin)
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
