package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/unblock"
	"healer/topology"
)

// What a replay does about clashes between its passes over the gap: see package apply for
// what a clash is.

// clashWait is how long the survivors may take to exchange their changes before they
// count as blocked. Their workers retry every five seconds by default
// (wal_retrieve_retry_interval).
const clashWait = 15 * time.Second

// memory is what a replay remembers between its passes.
type memory struct {
	*apply.Clashes
	// outcomes are the results of clashes in transactions that T has.
	outcomes map[moment]*outcome
	// complete is set when a pass has shown that the log has the whole gap.
	complete bool
}

// clashed prepares the next pass over the gap. It returns false if that cannot help, with
// the error that ends the replay.
func (r *replay) clashed(ctx context.Context, s *apply.Session, c *apply.Clash) (bool, error) {
	known := r.known
	if name := c.Op.Table.Tab.Name; r.gap.Again != nil && !known.Tables[name] {
		if defers, err := c.Deferrable(ctx, s); defers || err != nil {
			known.Tables[name] = true
			return err == nil, err
		}
	}
	if s.Target.Conflicts == conflict.Stop || r.gap.Again == nil || !c.Resolvable() || known.Settled[c.ID()] {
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
		known.Until, known.Settled[c.ID()] = until, true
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
		known.Settled[c.ID()] = true
		return true, nil
	}
	r.report.Conflicts.Add(c.Conflict)
	return false, errors.Join(&topology.Fault{
		Class: topology.Permanent, Code: "constraint_violated", Node: s.Target.Node,
		Hint: "give the row of " + s.Target.Node + " another value there, run healer link heal, then run the recovery again",
		Err:  fmt.Errorf("the survivors cannot exchange the two rows either: %w; %w", stuck, c.Fault),
	}, err)
}

// concede takes F's row from the other survivors. If it has won it is to come back, so the other row must be free to go.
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
	_, err := r.awaitSettled(ctx)
	return err
}

// awaitSettled calls Settle, and meanwhile Free to remove rows that may block it.
func (r *replay) awaitSettled(ctx context.Context) (until topology.LSN, err error) {
	if r.gap.Free == nil {
		return r.gap.Settle(ctx)
	}
	err = unblock.Meanwhile(ctx,
		func(ctx context.Context) (err error) { until, err = r.gap.Settle(ctx); return err },
		func(ctx context.Context) { r.gap.Free(ctx, r.touched) })
	return until, err
}

// moment identifies a change of the gap.
type moment struct {
	lsn topology.LSN
	n   int
}

// outcome is the result of a change's clash: the other rows that were deleted for it, or
// the row because of which it was left out.
type outcome struct {
	removed  []keyset.Key
	rejected *keyset.LostClash
	winner   keyset.Key
}

// displaced records that a row of T was deleted for a write of F.
func (r *replay) displaced(c *apply.Change, other keyset.Key) {
	o := r.outcome()
	o.removed = append(o.removed, other)
	r.ended(c, nil, &outcome{removed: []keyset.Key{other}})
}

// rejected records that a change of F was left out because of another row.
func (r *replay) rejected(c *apply.Change, key, other keyset.Key, lost keyset.LostClash) {
	o := r.outcome()
	o.rejected, o.winner = &lost, other
	r.ended(c, key, &outcome{rejected: &lost, winner: other})
}

func (r *replay) outcome() *outcome {
	at := moment{r.tx.lsn, r.tx.changes}
	if r.known.outcomes[at] == nil {
		r.known.outcomes[at] = &outcome{}
	}
	return r.known.outcomes[at]
}

// remember repeats the outcome of a clash that an earlier pass has applied.
func (r *replay) remember(c *apply.Change) {
	if r.tx.apply || r.known == nil || len(r.known.outcomes) == 0 {
		return
	}
	if o := r.known.outcomes[moment{r.tx.lsn, r.tx.changes}]; o != nil {
		r.ended(c, c.Key(), o)
	}
}

// ended records the keys that a clash affects: all survivors should have the row that
// won, and a row that could not get its new key keeps the old one.
func (r *replay) ended(c *apply.Change, key keyset.Key, o *outcome) {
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
