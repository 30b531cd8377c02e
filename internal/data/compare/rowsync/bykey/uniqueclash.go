package bykey

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// FoundClash means that another row on the node already has a unique value of the winning row.
const FoundClash topology.ConflictKind = "row_unique"

// resolveUniqueClash handles a repair of touched rows that a survivor rejects because another row has the same unique value.
// If the times of both rows are known, the policy picks one. The loser gets its next best version or is deleted on all
// survivors, and both rows are compared again. Otherwise the rejection is reported.
func (v *Verifier) resolveUniqueClash(ctx context.Context, f refusal) error {
	pg, _ := errors.AsType[*pgconn.PgError](f.err)
	r := f.Table.On[f.loser]
	other, err := r.evidenceNode().DateOther(ctx, r.Tab, r.Key, f.other)
	if err != nil {
		return err
	}
	if f.By.At == keyset.Unknown || !other.Comparable(f.By.At) {
		f.problem, f.blockedBy = f.err, f.other
		return nil
	}
	f.repairs = max(f.repairs-1, 0) // this attempt does not count: the decision changes
	rival, by := v.suspect(f.Table, f.other.ID), other.Write()
	if rival.Touch.Beaten(by) || f.Touch.Beaten(f.By) {
		return nil // one of them is about to be deleted
	}
	met := f.conflict(f.loser)
	met.Kind, met.Action = FoundClash, topology.ActionKept
	met.OtherKey, met.Constraint = f.other.Key, pg.ConstraintName
	met.Local = &topology.RowWrite{Node: by.Author, At: by.Time()}
	if v.Policy.Conflicts.Prefers(v.Situation(f.Suspect), f.By, by) {
		met.Action = topology.ActionDeleted
		rival.Touch.NoteLostClash(keyset.LostClash{Write: by, To: f.By})
	} else {
		f.Touch.NoteLostClash(keyset.LostClash{Write: f.By, To: by})
	}
	v.conflicts.Add(met)
	rival.closed, rival.equal = false, false
	v.added = append(v.added, rival)
	return nil
}

// suspect returns a row of the current round of comparison, or a new suspect for one that is not in it.
func (v *Verifier) suspect(t *Compared, key keyset.Key) *Suspect {
	for _, list := range [][]*Suspect{v.judged, v.added} {
		i := slices.IndexFunc(list, func(s *Suspect) bool { return s.Table == t && slices.Equal(s.Key, key) })
		if i >= 0 {
			return list[i]
		}
	}
	return &Suspect{Table: t, Key: key, Touch: &keyset.Row{}}
}

// refusal returns why the replica rejected a repair, and the conflicting row if there is one. It returns nil if err is not a
// constraint violation.
func (r *Replica) refusal(ctx context.Context, err error) (other *schema.OtherRow, refused error) {
	var pg *pgconn.PgError
	if !errors.As(err, &pg) || !db.RefusedBy(pg.Code) {
		return nil, nil //nolint:nilnil // no refusal is a valid result
	}
	err = fmt.Errorf("%w: %s", err, pg.Detail)
	other = schema.Holder(ctx, r.Conn, r.authors, r.Key, pg)
	if other != nil {
		err = fmt.Errorf("%w It conflicts with %s", err, other)
	}
	return other, err
}
