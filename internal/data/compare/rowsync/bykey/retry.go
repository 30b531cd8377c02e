package bykey

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
)

// mostPasses is how many times rejected edits are retried, both one by one and together in one transaction. Each retry of the
// edits one by one writes at least one more level of a parent-child tree; longer chains are written together.
const mostPasses = 8

// refusal is an edit that a constraint has rejected. other is the row that blocks it, if there is one.
type refusal struct {
	edit
	err   error
	other *schema.OtherRow
	// final is set if a foreign key rejects the edit even when it is made together with all the others.
	final bool
}

// isRefusal reports whether an error means that the table refuses a repair.
func isRefusal(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && db.RefusedBy(pg.Code)
}

func (f refusal) violates() bool { return integrity.Violated(f.err) }

// valueTaken reports whether the edit was rejected because another row, which has been identified, has one of its unique values.
func (f refusal) valueTaken() bool {
	pg, refused := errors.AsType[*pgconn.PgError](f.err)
	return refused && pg.Code == db.UniqueViolation && f.other != nil && f.Winner >= 0 && f.given == nil
}

// retry handles edits whose transaction a constraint has rejected, whether because of that edit or of another in the same
// transaction. all holds the decisions that the edits belong to.
func (v *Verifier) retry(ctx context.Context, refused []refusal, all []*Decision) (err error) {
	if err := excuseOrphans(ctx, refused); err != nil {
		return err
	}
	if err := v.excuseDeferred(ctx, refused); err != nil {
		return err
	}
	for range mostPasses {
		before := len(refused)
		refused, err = v.oneByOne(ctx, refused)
		if err != nil {
			return err
		}
		if len(refused) == before || !slices.ContainsFunc(refused, refusal.violates) {
			break
		}
	}
	for i, f := range refused {
		if r := f.replica(); !f.violates() && !f.Table.Whole {
			refused[i].other, refused[i].err = r.refusal(ctx, r.repairFailed(f.err))
		}
	}
	left, err := v.untangle(ctx, refused, all)
	if err != nil {
		return err
	}
	return v.giveUp(ctx, left)
}

// oneByOne writes each edit in a transaction of its own, and returns those that are refused again.
func (v *Verifier) oneByOne(ctx context.Context, refused []refusal) (again []refusal, err error) {
	for _, some := range runs(refused, len(refused), func(a, b refusal) bool { return a.step == b.step }) {
		edits := make([]edit, len(some))
		for i, f := range some {
			edits[i] = f.edit
		}
		b := &bulk{Verifier: v, table: some[0].Table, rows: 1}
		if err := b.send(ctx, edits); err != nil {
			return nil, err
		}
		again = append(again, b.refused...)
	}
	return again, nil
}

// giveUp records why edits were not written, except where a conflict over a unique value can still be resolved.
func (v *Verifier) giveUp(ctx context.Context, left []refusal) error {
	violations, taken := map[place]error{}, map[place]refusal{}
	for _, f := range left {
		if f.violates() {
			violations[f.place()] = f.err
		} else if f.valueTaken() {
			taken[f.place()] = f
		}
	}
	for _, f := range left {
		var err error
		switch {
		case f.violates():
			f.problem = f.err
		case f.other != nil && violations[f.blocker()] != nil:
			f.problem, f.blockedBy = fmt.Errorf("%w; that other row must be changed or deleted first, which is not possible either: %w", f.err, violations[f.blocker()]), f.other
		case v.contests && f.valueTaken():
			err = v.resolveUniqueClash(ctx, f)
		case v.Policy.resolvesDuplicates && f.valueTaken():
			err = v.handleTakenValue(ctx, f, taken)
		default:
			f.problem, f.blockedBy = f.err, f.other
		}
		if err != nil {
			return err
		}
	}
	return nil
}
