package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/agreed"
	"healer/internal/data/catalog"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
	"healer/internal/data/dropped"
	"healer/internal/data/sequences"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// newSequences are those that the author has made, and that the lane gives to its node.
func newSequences(l agreed.Lane) (out []*catalog.Object) {
	old, made := map[catalog.ID]bool{}, map[catalog.ID]bool{}
	for _, o := range l.Author.Was.Objects {
		old[o.ID] = o.Kind == catalog.Sequence
	}
	for _, c := range at(l.Changes, ddl.Shape) {
		if c.To != nil {
			made[c.To.ID] = true
		}
	}
	has := map[string]bool{}
	for _, o := range l.Follower.Now.Objects {
		if o.Kind == catalog.Sequence {
			has[o.Key()] = true
		}
	}
	for _, o := range l.Author.Now.Objects {
		if o.Kind == catalog.Sequence && !old[o.ID] && (made[o.ID] || o.Has(catalog.OfIdentity) && !has[o.Key()]) {
			out = append(out, o)
		}
	}
	return out
}

func (r *Run) readShared(ctx context.Context, q *catalog.Object) (sequences.Shared, error) {
	return sequences.ReadShared(ctx, r.Servers[r.Work.Author], topology.TableName{Schema: q.Within(catalog.Schema).Name, Name: q.Name}, len(r.Config.Nodes))
}

// reserve has the author's new sequences leave numbers for the others, before these get them. An author that has followed
// another node first gets the values that it is to pass on.
func (r *Run) reserve(ctx context.Context, author string) (executor.Result, error) {
	if err := r.fill(ctx, author); err != nil {
		return executor.Result{}, err
	}
	done := map[catalog.ID]bool{}
	for _, l := range r.Work.Lanes {
		for _, q := range newSequences(l) {
			if done[q.ID] {
				continue
			}
			done[q.ID] = true
			shared, err := r.readShared(ctx, q)
			if sql := shared.MakeRoom(); err == nil && sql != "" {
				err = r.apart(ctx, author, ddl.Change{Owner: q.Owner(), SQL: []string{sql}})
			}
			if err != nil {
				return executor.Result{}, err
			}
		}
	}
	return executor.Result{Evidence: fmt.Sprintf("%d new sequences", len(done))}, nil
}

// numbering gives the lane's new sequences numbers of the node's own.
func (r *Run) numbering(ctx context.Context, l agreed.Lane) (out []ddl.Change, _ error) {
	names := slices.Sorted(slices.Values(r.Config.Names()))
	for _, q := range newSequences(l) {
		shared, err := r.readShared(ctx, q)
		if err != nil {
			return nil, err
		}
		out = append(out, ddl.Change{Owner: q.Owner(), SQL: []string{shared.Beside(slices.Index(names, l.Node) - slices.Index(names, r.Work.Author))}})
	}
	return out, nil
}

// shape creates, renames and alters in one transaction. Its sequences have their own numbers before a client sees them.
// Then it fills the new columns.
func (r *Run) shape(ctx context.Context, node string) (executor.Result, error) {
	if err := r.fill(ctx, node); err != nil { // what an earlier run has left knows the table by its present names
		return executor.Result{}, err
	}
	l, err := r.lane(ctx, node)
	if err == nil {
		err = r.refuseSwaps(ctx, node, at(l.Changes, ddl.Shape))
	}
	if err != nil {
		return executor.Result{}, err
	}
	for _, c := range at(l.Changes, ddl.Prepare) {
		if err := r.prepare(ctx, node, c); err != nil {
			return executor.Result{}, err
		}
	}
	err = r.reshape(ctx, l)
	if rest := withoutRefused(l.Changes, err); rest != nil {
		if l.Changes, err = rest, r.fill(ctx, node); err == nil {
			err = r.reshape(ctx, l)
		}
	}
	if err = cmp.Or(err, r.fill(ctx, node)); err != nil { // after a failure that removes what was fetched
		return executor.Result{}, err
	}
	return made(at(l.Changes, ddl.Prepare, ddl.Shape)), nil
}

// withoutRefused returns the changes that are left if the node's rows have refused a partition or a type; nil if the error is another,
// or nothing is left that a link may need. The transaction that has moved or corrected these rows may be waiting for the rest. The next
// plan has what is left out.
func withoutRefused(all []ddl.Change, err error) []ddl.Change {
	var refused func(ddl.Change) bool
	switch pg, is := errors.AsType[*pgconn.PgError](err); {
	case !is:
		return nil
	case pg.Code == db.CheckViolation && pg.ConstraintName == "" && strings.Contains(pg.Where, " ATTACH PARTITION "):
		refused = func(c ddl.Change) bool { return c.Op == ddl.Create && c.To.Kind == catalog.Attachment }
	case strings.HasPrefix(pg.Code, "22"), strings.HasPrefix(pg.Code, "23"): // of data, and of constraints
		retyped := map[*catalog.Object]bool{}
		for _, c := range at(all, ddl.Shape) {
			if c.Op == ddl.Alter && c.To.Kind == catalog.Column && c.Rewrites {
				retyped[c.To] = true
			}
		}
		refused = func(c ddl.Change) bool { return c.Op == ddl.Alter && retyped[c.To] }
	default:
		return nil
	}
	rest := slices.DeleteFunc(slices.Clone(all), refused)
	if len(rest) == len(all) || !slices.ContainsFunc(at(rest, ddl.Shape), namesRows) {
		return nil
	}
	return rest
}

// namesRows reports whether changes in flight may need it.
func namesRows(c ddl.Change) bool {
	kind := c.Object().Kind
	return (c.Op == ddl.Create || c.Op == ddl.Rename) && (kind == catalog.Table || kind == catalog.Column || kind == catalog.Schema)
}

// prepare adds or renames enum values. Changes in flight may have an old name.
func (r *Run) prepare(ctx context.Context, node string, c ddl.Change) error {
	return r.transact(ctx, node, func(conn *pgconn.PgConn) error {
		if err := r.carry(ctx, conn, node, []ddl.Change{c}); err != nil {
			return err
		}
		return r.mark(ctx, conn, node, []ddl.Change{c})
	})
}

// reshape is the transaction of shape.
func (r *Run) reshape(ctx context.Context, l agreed.Lane) error {
	changes := at(l.Changes, ddl.Shape)
	numbering, err := r.numbering(ctx, l)
	if err != nil || len(changes) == 0 {
		return err
	}
	columns, err := r.computed(ctx, l.Node, changes)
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
		converting, err := converting(ctx, conn, changes, columns)
		if err != nil {
			return err
		}
		if err := r.carry(ctx, conn, l.Node, slices.Concat(converting, numbering)); err != nil {
			return err
		}
		marks := make([]mark.Schema, len(columns))
		for i, c := range columns {
			if marks[i], err = r.expect(ctx, conn, l.Node, c); err != nil {
				return err
			}
		}
		return r.mark(ctx, conn, l.Node, changes, marks...)
	})
}

// build makes indexes and constraints. One that the rows violate does not keep the others from being made.
func (r *Run) build(ctx context.Context, node string) (executor.Result, error) {
	l, err := r.lane(ctx, node)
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
		err := r.apart(ctx, node, c)
		if err == nil {
			done = append(done, c)
			continue
		}
		if len(c.Otherwise) > 0 {
			err = errors.Join(err, r.apart(ctx, node, ddl.Change{Owner: c.Owner, Alone: c.Alone, SQL: c.Otherwise}))
		}
		if topology.ClassOf(err) != topology.Permanent || ctx.Err() != nil {
			return executor.Result{}, err
		}
		failed[c.Object()], first = true, cmp.Or(first, err)
	}
	return made(done), first
}

// drop saves the rows that would be lost, and then drops in one transaction, which first saves what was written meanwhile.
func (r *Run) drop(ctx context.Context, node string) (executor.Result, error) {
	l, err := r.lane(ctx, node)
	changes := at(l.Changes, ddl.Drop)
	if err == nil && len(changes) > 0 {
		err = r.saveAndDrop(ctx, node, l.Follower, changes)
	}
	if err != nil {
		return executor.Result{}, err
	}
	r.mu.Lock()
	r.dropped[node] = true
	r.mu.Unlock()
	return made(changes), nil
}

// save saves what changes of the stage Drop destroy.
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
