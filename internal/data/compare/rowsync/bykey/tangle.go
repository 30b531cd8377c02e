package bykey

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/schema"
)

// Rows that have swapped unique values, or that reference each other, cannot be repaired one at a time, because each blocks or
// needs the next. So one transaction deletes them all, inserts their new versions, and checks the foreign keys at the end.

// place is a row on one replica.
type place struct {
	on  *Replica
	key string
}

func (f refusal) place() place   { return place{f.replica(), f.Key.ID()} }
func (f refusal) blocker() place { return place{f.replica(), f.other.ID.ID()} }

// untangle writes, in one transaction, those of the rejected edits that block only each other. It returns the rest.
func (v *Verifier) untangle(ctx context.Context, refused []refusal, all []*Decision) ([]refusal, error) {
	for pass := 1; ; pass++ {
		free, left := tangled(refused, all)
		broken, err := v.exchange(ctx, free)
		switch {
		case isRefusal(err):
			for _, f := range free {
				f.problem, f.blockedBy = f.err, f.other
			}
			return left, nil
		case errors.Is(err, errChanged): // the next round compares them again
			return append(left, slices.DeleteFunc(free, func(f refusal) bool { return !f.violates() })...), nil
		case err != nil || len(broken) == 0:
			return left, err
		case pass == mostPasses:
			return refused, nil
		}
		for i, f := range refused {
			if why := broken[f.Decision]; why != nil {
				refused[i].err, refused[i].other, refused[i].final = why, nil, true
			}
		}
	}
}

// tangled splits the rejected edits into those that are blocked only by rows which are also being repaired, and the rest.
func tangled(refused []refusal, all []*Decision) (free, left []refusal) {
	if len(refused) == 0 {
		return nil, nil
	}
	moves := map[place]bool{}
	for _, m := range all {
		for _, at := range m.Losers {
			moves[place{m.Table.On[at], m.Key.ID()}] = true
		}
	}
	behind := map[place][]refusal{}
	for _, f := range refused {
		switch {
		case f.violates() && !f.final:
		case f.other == nil || f.Winner < 0 || !moves[f.blocker()]:
			left = append(left, f)
		default:
			behind[f.blocker()] = append(behind[f.blocker()], f)
		}
	}
	for i := 0; i < len(left); i++ { // a row that is not repaired blocks those that wait for it
		row := left[i].place()
		left, moves[row] = append(left, behind[row]...), false
		delete(behind, row)
	}
	return slices.DeleteFunc(slices.Clone(refused), func(f refusal) bool { return !moves[f.place()] }), left
}

// errChanged means that a row has changed since it was read, so that nothing was written.
var errChanged = errors.New("a row has changed")

// exchange makes the edits in one transaction on each node, and commits only if none violates a foreign key. Otherwise it
// returns the violation for each decision that does.
func (v *Verifier) exchange(ctx context.Context, all []refusal) (broken map[*Decision]error, err error) {
	on := map[*Survivor][]edit{}
	for _, f := range all {
		on[f.replica().Survivor] = append(on[f.replica().Survivor], f.edit)
	}
	nodes := slices.SortedFunc(maps.Keys(on), func(a, b *Survivor) int { return cmp.Compare(a.Node, b.Node) })
	defer func() {
		for _, s := range nodes {
			if !s.Conn.IsClosed() && s.Conn.TxStatus() != 'I' {
				err = errors.Join(err, s.Conn.Exec(context.WithoutCancel(ctx), "ROLLBACK").Close())
			}
		}
	}()
	broken = map[*Decision]error{}
	for _, s := range nodes {
		if err := s.rewrite(ctx, on[s]); err != nil {
			return nil, on[s][0].replica().repairFailed(err)
		}
		if err := verifyForeignKeys(ctx, on[s], broken); err != nil {
			return nil, s.Wrap(err)
		}
	}
	if len(broken) > 0 {
		return broken, nil
	}
	for _, s := range nodes {
		if err := s.Conn.Exec(ctx, "COMMIT").Close(); err != nil {
			return nil, on[s][0].replica().repairFailed(err)
		}
		for _, e := range on[s] {
			v.written(e)
		}
	}
	return broken, nil
}

// rewrite begins a transaction and makes the edits in it. A transaction has only one commit time, so it gets the earliest of
// the edits' times, and no row seems newer than it is.
func (s *Survivor) rewrite(ctx context.Context, all []edit) error {
	by := slices.MinFunc(all, func(a, b edit) int { return cmp.Compare(a.by.At, b.by.At) }).by
	if err := s.useOrigin(ctx, by.Author); err != nil {
		return err
	}
	replaces := func(e edit) bool { return e.Versions[e.loser].Present && !e.Table.Whole }
	batch := &pgconn.Batch{}
	batch.ExecParams("BEGIN", nil, nil, nil, nil)
	for _, e := range all {
		if r := e.replica(); replaces(e) {
			sql, params := r.delete(e.Key, e.Versions[e.loser])
			batch.ExecParams(sql+" RETURNING "+schema.ColumnList(r.Tab.Stored()), params, nil, nil, nil)
		}
	}
	deleted, err := s.Conn.ExecBatch(ctx, batch).ReadAll()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(deleted[1:], func(res *pgconn.Result) bool { return len(res.Rows) == 0 }) {
		return errChanged
	}
	batch = stamped(by)
	for _, e := range all {
		sql, params := e.sql, e.params
		if replaces(e) {
			deleted = deleted[1:]
			if e.Winner < 0 {
				continue
			}
			columns := e.replica().Tab.Stored()
			sql, params = e.replica().add(columns), deleted[0].Rows[0] // columns that are not compared keep their values
			for i, name := range e.Table.Columns {
				if !e.keeps(name) {
					params[slices.Index(columns, name)] = e.values[i]
				}
			}
		}
		batch.ExecParams(sql, params, nil, nil, nil)
	}
	return s.Conn.ExecBatch(ctx, batch).Close()
}

// verifyForeignKeys adds to broken the decisions whose edits, made in their node's open transaction, violate a foreign key.
func verifyForeignKeys(ctx context.Context, all []edit, broken map[*Decision]error) error {
	for _, some := range runs(all, len(all), func(a, b edit) bool { return a.Table == b.Table }) {
		r := some[0].replica()
		found, err := r.guard.Verify(ctx, r.Conn, effects(some))
		if err != nil {
			return err
		}
		for i, violation := range found {
			broken[some[i].Decision] = violation
		}
	}
	return nil
}
