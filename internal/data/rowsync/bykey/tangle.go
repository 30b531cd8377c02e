package bykey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/db"
	"healer/internal/data/schema"
)

// Rows that have exchanged unique values cannot be repaired one after the other: each is in the way of
// the next. So one transaction deletes them all, and inserts them as they are to be.

// refusal is an edit that a constraint has refused, and the row in its way if there is one.
type refusal struct {
	edit
	err   error
	other *schema.OtherRow
}

// retry deals with edits of a replica whose transaction a constraint has refused, because of them or of
// another row in it. all are the rulings that they belong to.
func (v *Verifier) retry(ctx context.Context, r *Replica, edits []edit, all []*Ruling) error {
	var refused []refusal
	for _, e := range edits {
		done, err := r.writeAt(ctx, e.by, e.sql, e.params)
		switch other, why := r.refusal(ctx, err); {
		case why != nil:
			refused = append(refused, refusal{e, why, other})
		case err != nil:
			return err
		case done:
			v.written(e)
		}
	}
	tangled, left := tangled(refused, all)
	if err := v.exchange(ctx, r, tangled); isRefusal(err) {
		for _, f := range tangled {
			f.problem, f.blockedBy = f.err, f.other
		}
	} else if err != nil {
		return err
	}
	for _, f := range left {
		if err := v.contest(ctx, f); err != nil {
			return err
		}
	}
	return nil
}

// tangled separates the refused edits that only rows hold up which are being repaired too.
func tangled(refused []refusal, all []*Ruling) (free, left []refusal) {
	if len(refused) == 0 {
		return nil, nil
	}
	moves := map[string]bool{}
	for _, m := range all {
		moves[m.Key.ID()] = slices.Contains(m.Losers, refused[0].loser)
	}
	behind := map[string][]refusal{}
	for _, f := range refused {
		if f.other == nil || f.Winner < 0 || !moves[f.other.ID.ID()] {
			left = append(left, f)
		} else {
			behind[f.other.ID.ID()] = append(behind[f.other.ID.ID()], f)
		}
	}
	for i := 0; i < len(left); i++ { // a row that stays holds up those behind it
		id := left[i].Key.ID()
		left, moves[id] = append(left, behind[id]...), false
		delete(behind, id)
	}
	return slices.DeleteFunc(slices.Clone(refused), func(f refusal) bool { return !moves[f.Key.ID()] }), left
}

// exchange replaces rows in one transaction. That has one time: the earliest, so that no row seems later
// than it is. If a row has changed meanwhile nothing is written, and the next round compares them again.
func (v *Verifier) exchange(ctx context.Context, r *Replica, all []refusal) (err error) {
	if len(all) == 0 {
		return nil
	}
	by := slices.MinFunc(all, func(a, b refusal) int { return cmp.Compare(a.by.At, b.by.At) }).by
	if err := r.useOrigin(ctx, by.Author); err != nil {
		return err
	}
	defer func() {
		if !r.Conn.IsClosed() && r.Conn.TxStatus() != 'I' {
			err = errors.Join(err, r.Conn.Exec(context.WithoutCancel(ctx), "ROLLBACK").Close())
		}
		if err != nil {
			err = r.Wrap(fmt.Errorf("repair table %s: %w", r.Tab.Name, err))
		}
	}()
	columns, batch := r.Tab.Stored(), &pgconn.Batch{}
	batch.ExecParams("BEGIN", nil, nil, nil, nil)
	for _, f := range all {
		if old := f.Versions[f.loser]; old.Present {
			sql, params := r.delete(f.Key, old)
			batch.ExecParams(sql+" RETURNING "+schema.ColumnList(columns), params, nil, nil, nil)
		}
	}
	deleted, err := r.Conn.ExecBatch(ctx, batch).ReadAll()
	if err != nil || slices.ContainsFunc(deleted[1:], func(res *pgconn.Result) bool { return len(res.Rows) == 0 }) {
		return err
	}
	batch = stamped(by)
	for _, f := range all {
		sql, params := f.sql, f.params
		if f.Versions[f.loser].Present { // columns that are not compared keep their values
			deleted = deleted[1:]
			sql, params = r.add(columns), deleted[0].Rows[0]
			for i, name := range f.Table.Columns {
				params[slices.Index(columns, name)] = f.values[i]
			}
		}
		batch.ExecParams(sql, params, nil, nil, nil)
	}
	batch.ExecParams("COMMIT", nil, nil, nil, nil)
	if err := r.Conn.ExecBatch(ctx, batch).Close(); err != nil {
		return err
	}
	for _, f := range all {
		v.written(f.edit)
	}
	return nil
}

// isRefusal reports whether an error means that the table refuses a repair.
func isRefusal(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && db.RefusedBy(pg.Code)
}
