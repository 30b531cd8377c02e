package schemachange

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/data/migration/dropped"
	"healer/internal/data/migration/journal"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// shape creates, renames and alters objects in one transaction, and then fills the new columns. New sequences get the node's own
// values before any client can use them.
func (r *Run) shape(ctx context.Context, node string) (executor.Result, error) {
	if err := r.fill(ctx, node); err != nil { // first, because an earlier run's triggers use the current names
		return executor.Result{}, err
	}
	l, err := r.remainingWork(ctx, node)
	if err == nil {
		err = r.refuseSwaps(ctx, node, at(l.Changes, ddl.Shape))
	}
	if err == nil {
		err = r.refuseDropped(ctx, at(l.Changes, ddl.Shape))
	}
	if err != nil {
		return executor.Result{}, err
	}
	for _, c := range at(l.Changes, ddl.Prepare) {
		if err := r.prepare(ctx, node, c); err != nil {
			return executor.Result{}, err
		}
	}
	err = r.reshape(ctx, l, false)
	if rest, ok := r.postponing(l, err); ok {
		l, err = rest, r.fill(ctx, node)
		if err == nil {
			err = r.reshape(ctx, l, false)
		}
	}
	if uncastable(err) {
		err = r.fill(ctx, node)
		if err == nil {
			err = r.reshape(ctx, l, true)
		}
	}
	err = cmp.Or(err, r.fill(ctx, node))
	if err != nil { // after a failure, this drops the staged values
		return executor.Result{}, err
	}
	return made(at(l.Changes, ddl.Prepare, ddl.Shape)), nil
}

// droppedSQL selects whether one of the tables $1 no longer exists. It takes no lock.
const droppedSQL = `SELECT to_jsonb(EXISTS (SELECT FROM unnest($1::oid[]) id WHERE NOT EXISTS (SELECT FROM pg_class WHERE oid = id)))`

// refuseDropped fails if the origin has dropped a table that the changes would create. The target may lack it only because it has
// already applied the recorded DROP, so this must run after the target's schema was read.
func (r *Run) refuseDropped(ctx context.Context, changes []ddl.Change) error {
	var tables []uint32
	for _, c := range changes {
		if c.Op == ddl.Create && c.To.Kind == catalog.Table {
			tables = append(tables, c.To.ID.OID)
		}
	}
	if len(tables) == 0 {
		return nil
	}
	var gone bool
	if err := r.Servers[r.Work.Origin].JSON(ctx, &gone, droppedSQL, tables); err != nil || !gone {
		return err
	}
	return r.originChanged()
}

// prepare adds or renames enum values. It leaves records of unfinished work on the server, because rows that are still being
// replicated may use an old label.
func (r *Run) prepare(ctx context.Context, node string, c ddl.Change) error {
	return r.transact(ctx, node, func(conn *pgconn.PgConn) error {
		if err := r.runChecked(ctx, conn, node, []ddl.Change{c}); err != nil {
			return err
		}
		return r.mark(ctx, conn, node, []ddl.Change{c})
	})
}

// reshape runs the transaction of the method shape. If byKey is set, converted columns get the origin's values directly instead
// of a cast.
func (r *Run) reshape(ctx context.Context, l agreed.TargetWork, byKey bool) error {
	changes := at(l.Changes, ddl.Shape)
	numbering, err := r.numbering(ctx, l.Node, newSequences(l))
	if err != nil {
		return err
	}
	if len(changes) == 0 {
		return r.skipRecords(ctx, l)
	}
	columns, err := r.computed(ctx, l.Node, changes)
	if err == nil && byKey {
		err = r.inPlaceOfCasts(ctx, columns)
	}
	if err != nil {
		return err
	}
	saving, err := r.saveUncast(ctx, l, columns)
	if err != nil {
		return err
	}
	for i, c := range columns {
		if c.filled() {
			changes = withIdentity(changes, c.To, l)
			if err := r.stage(ctx, l.Node, i, c); err != nil {
				return err
			}
		}
	}
	return r.transact(ctx, l.Node, func(conn *pgconn.PgConn) (err error) {
		if err := saving.Finish(ctx, conn); err != nil {
			return err
		}
		if err := r.runChecked(ctx, conn, l.Node, slices.Concat(converting(changes, columns), numbering)); err != nil {
			return err
		}
		if err := journal.Skip(ctx, conn, l.Replaces); err != nil {
			return err
		}
		marks := make([]mark.Schema, len(columns))
		for i, c := range columns {
			marks[i], err = r.prepareMark(ctx, conn, l.Node, c)
			if err != nil {
				return err
			}
		}
		return r.mark(ctx, conn, l.Node, changes, marks...)
	})
}

// build creates indexes and constraints. If the rows violate one of them, the others are still created.
func (r *Run) build(ctx context.Context, node string) (executor.Result, error) {
	l, err := r.remainingWork(ctx, node)
	if err != nil {
		return executor.Result{}, err
	}
	var done []ddl.Change
	var first error
	failed := map[*catalog.Object]bool{}
	for _, c := range at(l.Changes, ddl.Build) {
		if failed[c.Object()] {
			continue
		}
		err := r.buildNumbered(ctx, l, c)
		if err == nil {
			done = append(done, c)
			continue
		}
		if len(c.Otherwise) > 0 {
			err = errors.Join(err, r.runSeparately(ctx, node, ddl.Change{Owner: c.Owner, Alone: c.Alone, SQL: c.Otherwise}))
		}
		if topology.ClassOf(err) != topology.Permanent || ctx.Err() != nil {
			return executor.Result{}, err
		}
		failed[c.Object()], first = true, cmp.Or(first, err)
	}
	return made(done), first
}

// drop saves the rows that would be lost. It then runs the drops in one transaction, which first saves any rows written in the
// meantime.
func (r *Run) drop(ctx context.Context, node string) (executor.Result, error) {
	l, err := r.remainingWork(ctx, node)
	changes := at(l.Changes, ddl.Drop)
	if err == nil && len(changes) > 0 {
		err = r.saveAndDrop(ctx, node, l.Target, changes)
	}
	if err != nil {
		return executor.Result{}, err
	}
	r.mu.Lock()
	r.dropped[node] = true
	r.mu.Unlock()
	return made(changes), nil
}

// save saves the data that changes of the stage Drop destroy.
func (r *Run) save(ctx context.Context, node string, schemas ddl.Side, changes []ddl.Change) (*dropped.Saving, error) {
	reader, err := r.session(ctx, node)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(reader)
	saving, err := dropped.Save(ctx, reader, r.nodes.Repair, node, schemas, changes)
	return saving, postgres.Wrap(node, err)
}

func (r *Run) saveAndDrop(ctx context.Context, node string, schemas ddl.Side, changes []ddl.Change) error {
	saving, err := r.save(ctx, node, schemas, changes)
	if err != nil {
		return err
	}
	return r.transact(ctx, node, func(conn *pgconn.PgConn) error {
		if err := saving.Finish(ctx, conn); err != nil {
			return err
		}
		if err := asOwners(ctx, conn, node, changes); err != nil {
			return err
		}
		return r.mark(ctx, conn, node, changes)
	})
}
