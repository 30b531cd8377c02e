package replay

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/unblock"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// This file handles clashes (unique violations between two different rows) between passes over the gap. See clash.go in package
// apply for the overall procedure.

// clashWait is how long the survivors may take to exchange their changes before they
// count as blocked. Their workers retry every five seconds by default
// (wal_retrieve_retry_interval).
const clashWait = 15 * time.Second

// passMemory is what a replay remembers from one pass over the gap to the next.
type passMemory struct {
	*apply.Clashes
	// outcomes holds the results of clashes in transactions that the target has already committed.
	outcomes map[changeID]*outcome
	// complete is set once a pass has shown that the stream contains the whole gap.
	complete bool
}

// clashed prepares another pass over the gap after a clash. It returns false if another pass cannot help, possibly with
// a more specific error.
func (r *replay) clashed(ctx context.Context, s *apply.Session, c *apply.Clash) (bool, error) {
	known := r.known
	if name := c.Op.Table.Tab.Name; r.gap.Again != nil && !known.Tables[name] {
		if defers, err := c.Deferrable(ctx, s); defers || err != nil {
			known.Tables[name] = true
			return err == nil, err
		}
	}
	if s.Target.Conflicts == conflict.Stop || r.gap.Again == nil || !c.Resolvable() || known.Decidable[c.ID()] {
		r.report.Conflicts.Add(c.Conflict)
		return false, nil
	}
	known.Tables[c.Op.Table.Tab.Name] = true
	until, err := s.Now(ctx)
	if err != nil {
		return false, err
	}
	stuck := r.exchange(ctx)
	if stuck == nil {
		known.Until, known.Decidable[c.ID()] = until, true
		return true, nil
	}
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	done := false
	if r.gap.Concede != nil {
		done, err = r.concede(ctx, s, c)
	}
	if done && err == nil {
		known.Decidable[c.ID()] = true
		return true, nil
	}
	r.report.Conflicts.Add(c.Conflict)
	violation, _ := topology.Explained(c.Fault)
	return false, errors.Join(codes.New("constraint_violated").On(s.Target.Node).
		Remedyf("give the existing row another unique value with an ordinary UPDATE on %s, run healer link heal, "+
			"then run the recovery again", s.Target.Node).
		Errorf("%s Healer cannot resolve this while replication between the surviving nodes is stuck, "+
			"probably on the same two rows: %w", strings.TrimSuffix(violation, ".")+".", stuck), err)
}

// concede removes the origin's row from the other survivors, to unblock their apply workers. If that row is the winner it will
// be restored later, so the target's row must be removable.
func (r *replay) concede(ctx context.Context, s *apply.Session, c *apply.Clash) (bool, error) {
	row := r.concession(s, c)
	if row.Wins {
		if err := c.Removable(ctx, s); err != nil {
			return false, err
		}
	}
	return r.gap.Concede(ctx, row)
}

func (r *replay) concession(s *apply.Session, c *apply.Clash) unblock.Concession {
	write := keyset.Stamp{At: c.Op.At, Author: r.gap.Origin}
	return unblock.Concession{
		Table: c.Op.Table.Rel.Table, Columns: c.Op.Table.KeyColumns(), Key: c.Row(), Write: write, To: c.Other.By,
		Wins:   s.Target.Conflicts.Wins(write, c.Other.By),
		Update: c.Op.Kind == wal.MsgUpdate && c.Op.To == nil,
	}
}

// exchange waits until the survivors have exchanged their changes.
func (r *replay) exchange(ctx context.Context) error {
	if r.gap.Settle == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(r.gap.ClashWait, clashWait))
	defer cancel()
	_, err := r.awaitExchange(ctx)
	return err
}

// awaitExchange calls Gap.Settle. While that waits, it calls Gap.Free to remove rows that may be blocking apply workers.
func (r *replay) awaitExchange(ctx context.Context) (until topology.LSN, err error) {
	if r.gap.Free == nil {
		return r.gap.Settle(ctx)
	}
	err = unblock.Meanwhile(ctx,
		func(ctx context.Context) (err error) { until, err = r.gap.Settle(ctx); return err },
		func(ctx context.Context) { r.gap.Free(ctx, r.touched) })
	return until, err
}

// changeID identifies a change in the gap, by its transaction and its position in it.
type changeID struct {
	lsn topology.LSN
	n   int
}

// outcome is the result of a change's clash: either the rows that were deleted in its favor, or the winning row that
// caused it to be skipped.
type outcome struct {
	removed  []keyset.Key
	rejected *keyset.LostClash
	winner   keyset.Key
}

// displaced records that a row on the target was deleted in favor of a change.
func (r *replay) displaced(c *apply.Change, other keyset.Key) {
	o := r.outcome()
	o.removed = append(o.removed, other)
	r.noteOutcome(c, nil, &outcome{removed: []keyset.Key{other}})
}

// rejected records that a change was skipped in favor of a row on the target.
func (r *replay) rejected(c *apply.Change, key, other keyset.Key, lost keyset.LostClash) {
	o := r.outcome()
	o.rejected, o.winner = &lost, other
	r.noteOutcome(c, key, &outcome{rejected: &lost, winner: other})
}

func (r *replay) outcome() *outcome {
	at := changeID{r.tx.lsn, r.tx.changes}
	if r.known.outcomes[at] == nil {
		r.known.outcomes[at] = &outcome{}
	}
	return r.known.outcomes[at]
}

// repeatOutcome records again the keys affected by a clash that an earlier pass has resolved.
func (r *replay) repeatOutcome(c *apply.Change) {
	if r.tx.apply || r.known == nil || len(r.known.outcomes) == 0 {
		return
	}
	if o := r.known.outcomes[changeID{r.tx.lsn, r.tx.changes}]; o != nil {
		r.noteOutcome(c, c.Key(), o)
	}
}

// noteOutcome adds the keys affected by a clash to the touched set. All survivors should end up with the winning row, and a row
// that could not get its new key keeps the old one.
func (r *replay) noteOutcome(c *apply.Change, key keyset.Key, o *outcome) {
	t, columns := c.Table.Rel.Table, c.Table.KeyColumns()
	for _, other := range o.removed {
		r.touched.Add(t, columns, other, "").Deleted(keyset.Stamp{At: r.tx.time, Author: r.gap.Origin})
	}
	if o.rejected == nil {
		return
	}
	r.touched.Add(t, columns, key, r.gap.Source).NoteLostClash(*o.rejected)
	if moved, ok := c.MovedTo(); ok && c.Moved {
		r.touched.Add(t, columns, moved, r.gap.Source).NoteLostClash(*o.rejected)
	}
	if o.winner.Encode() != key.Encode() {
		r.touched.Add(t, columns, o.winner, "")
	}
}
