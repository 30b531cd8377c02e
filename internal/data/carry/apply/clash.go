package apply

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// A clash is a unique violation: a change from the origin gives a row a unique value that a different row on the target already
// has. The conflict policy (Resolution) decides which of the two rows is deleted.
//
// Before that, the survivors must exchange their changes, because another node may already have deleted the target's row. If
// the target's own clients wrote that row, the apply workers of the other survivors are blocked by the same violation: they
// have the origin's row and cannot apply the target's. The origin's row is then deleted on those survivors, and the later
// comparison restores it if it was the winner. A losing row is never deleted while other rows reference it; see parents.go.
//
// None of this can be done while a transaction is open on the target. So this pass over the gap ends, and the next pass applies
// each change to a table with clashes (a suspect) under a savepoint, so that a clash is resolved where it occurs.

// maxClashes limits how many rows may block one change: at most one for each unique
// index.
const maxClashes = 64

// maxWindow limits the suspects in one batch, because a clash has the rest of its batch sent again.
const maxWindow = 2048

// Clash is the error for a constraint violation on the target, usually a unique violation. If it cannot be resolved, Fault is
// returned to the operator and Conflict is added to the report.
type Clash struct {
	Op       op
	pg       *pgconn.PgError
	Other    *schema.OtherRow
	Fault    error
	Conflict topology.RowConflict
}

func (c *Clash) Error() string { return c.Fault.Error() }
func (c *Clash) Unwrap() error { return c.Fault }

// Row returns the key that the origin's row would have after the change.
func (c *Clash) Row() keyset.Key {
	if c.Op.To != nil {
		return c.Op.To
	}
	return c.Op.key
}

func resolvable(o op, pg *pgconn.PgError, other *schema.OtherRow) bool {
	return pg.Code == db.UniqueViolation && other != nil && !other.Own && !other.Undated && !o.Table.Whole && o.Kind != wal.MsgTruncate
}

// Resolvable reports whether a policy can decide between the two rows.
func (c *Clash) Resolvable() bool { return resolvable(c.Op, c.pg, c.Other) }

// ID identifies the pair of rows.
func (c *Clash) ID() string { return clashID(c.Op.Table, c.Op.key, c.Other.ID) }

func clashID(b *Table, key, other keyset.Key) string {
	return keyset.Key{b.Tab.Name.Schema, b.Tab.Name.Name, key.Encode(), other.Encode()}.Encode()
}

// Clashes is what a replay remembers about clashes between its passes.
type Clashes struct {
	// Tables are the tables with clashes: their changes are applied under savepoints.
	Tables map[topology.TableName]bool
	// Decidable holds the pairs of rows that the target may resolve, because they can no longer block the other
	// survivors. After the survivors have exchanged all changes, the same is true of every local row written up to
	// Until, by the target's clock.
	Decidable map[string]bool
	Until     int64
	// Removed is called when a row on the target was deleted in favor of a change. Rejected is called when a change was skipped
	// in favor of a row on the target.
	Removed  func(c *Change, other keyset.Key)
	Rejected func(c *Change, key, other keyset.Key, lost keyset.LostClash)
	// Referee decides duplicates while the origin is alive. It is nil if the origin is lost.
	Referee Referee
	// Order is nil unless the target has other links that may remove a duplicate; see overtaken.go.
	Order Order
	// CatchUp waits until the target has applied what its other providers have committed. If it is nil, an UPDATE does not
	// wait for its row. waited is the time that UPDATEs have waited; see late.go.
	CatchUp func(context.Context) error
	waited  time.Duration
	// resolved counts the clashes by table. screener is nil until a table is screened; see screen.go.
	resolved map[topology.TableName]int
	screener Screener
	// restarts counts, by table, the passes over the gap that ended with ErrUndecided.
	restarts map[topology.TableName]int
	rivals   *rivals
}

// NewClashes returns the empty state for the first pass over the gap.
func NewClashes() *Clashes {
	return &Clashes{
		Tables: map[topology.TableName]bool{}, Decidable: map[string]bool{}, resolved: map[topology.TableName]int{},
		Removed: func(*Change, keyset.Key) {}, Rejected: func(*Change, keyset.Key, keyset.Key, keyset.LostClash) {},
		restarts: map[topology.TableName]int{}, rivals: newRivals(),
	}
}

// in reports whether the table's changes are applied under savepoints, because it has had constraint violations (clashes) on the
// target.
func (c *Clashes) in(b *Table) bool { return len(c.Tables) > 0 && c.Tables[b.Tab.Name] }

func (c *Clashes) ready(b *Table, key keyset.Key, other *schema.OtherRow) bool {
	return c.Decidable[clashID(b, key, other.ID)] || (c.Until != 0 && other.By.At <= c.Until)
}

// addSuspect adds a change that may clash to the batch. Batches grow while nothing clashes, so that one duplicate does
// not cost round trips for every later row of its table.
func (a *applier) addSuspect(ctx context.Context, c *Change, o op) error {
	o.suspect = c
	a.add(o)
	a.suspects++
	switch {
	case a.clashes.Referee == nil: // Removed and Rejected must be called while the change is the current one
	case c.Moved, c.Kind == wal.MsgTruncate: // the outcome decides the conflicts of later changes
	case a.suspects < a.window:
		return a.keepFlowing(ctx)
	}
	a.window = min(4*a.window, maxWindow)
	return a.drain(ctx)
}

// sendUntilClash sends statements whose conflicts are decided, in one round trip. If a suspect clashes, it resolves that,
// and returns the statements that remain to be sent.
func (a *applier) sendUntilClash(ctx context.Context, ops []op) (rest []op, _ error) {
	all := make([]op, 0, len(ops))
	for _, o := range ops {
		if o.suspect == nil {
			all = append(all, o)
			continue
		}
		savepoint := op{Kind: wal.MsgBegin, lsn: o.lsn, st: &a.savepoint}
		release := op{Kind: wal.MsgBegin, lsn: o.lsn, st: &a.release}
		all = append(all, savepoint, o, release)
	}
	rest = ops
	err := a.send(ctx, withChecks(all), func(o op, tag pgconn.CommandTag) error {
		if len(rest) > 0 && o.st == rest[0].st {
			rest = rest[1:]
		}
		return a.answer(o, tag)
	})
	if len(rest) == 0 || rest[0].suspect == nil {
		return nil, err
	}
	a.window = max(a.window/4, 1)
	o := &rest[0]
	o.retries++
	left, err := a.resolveClash(ctx, o.suspect, *o, err)
	switch {
	case left:
		return rest[1:], err
	case o.retries == maxClashes:
		return nil, a.tooManyClashes(o)
	case errors.Is(err, ErrUndecided):
		return rest, a.resolveGroups(ctx, [][]*op{changesOfRow(rest)})
	}
	return rest, err
}

// changesOfRow returns the first change, and the later ones of the same row.
func changesOfRow(ops []op) (same []*op) {
	for i, o := range ops {
		if o.Table == ops[0].Table && slices.Equal(o.key, ops[0].key) {
			same = append(same, &ops[i])
		}
	}
	return same
}

func (a *applier) tooManyClashes(o *op) error {
	return a.s.wrap(fmt.Errorf("the replay has stopped before transaction %s, because its row (%s) of table %s "+
		"conflicts with more than %d existing rows, too many to resolve automatically: "+
		"the server log names the constraint; change or delete those rows on this node",
		o.lsn, o.Table.rowName(o.key), o.Table.Rel.Table, maxClashes))
}

// resolveClash resolves a clash within the transaction. It either deletes the blocking row, or skips the change and returns
// true. Other errors are returned as they are; for ErrUndecided, the change has been rolled back.
func (a *applier) resolveClash(ctx context.Context, c *Change, o op, err error) (left bool, _ error) {
	var refused *refusedError
	if !errors.As(err, &refused) && !errors.Is(err, ErrUndecided) {
		return false, err
	}
	if rerr := a.s.conn.Exec(ctx, "ROLLBACK TO healer_row; RELEASE healer_row").Close(); rerr != nil {
		return false, errors.Join(err, a.s.wrap(rerr))
	}
	if refused == nil {
		return false, err
	}
	other := a.blockingRow(ctx, o, refused.pg)
	if a.givesWay(ctx, o, other) {
		return false, nil
	}
	write := keyset.Stamp{At: o.At, Author: a.s.Target.Origin}
	var r Decision
	deferred, err := a.deferDuplicate(ctx, &Clash{Op: o, pg: refused.pg, Other: other})
	if err == nil && !deferred {
		r, err = a.decideClash(ctx, refused, other)
	}
	if err != nil {
		return false, err
	}
	a.clashes.count(o.Table)
	kind := InsertUnique
	if o.Kind == wal.MsgUpdate {
		kind = UpdateUnique
	}
	met := a.conflict(o, kind, &other.By, topology.ActionApplied)
	met.OtherKey, met.Constraint = other.Key, refused.pg.ConstraintName
	if !r.Wins {
		met.Action = topology.ActionKept
		var lost []loser
		if r.Why != conflict.Deferred { // a deferred row needs no saving: the origin is alive and keeps it
			lost = []loser{{op: &o, key: o.key, fate: gate.Discarded, why: conflict.UniqueValue}}
		}
		if err := a.save(ctx, o.Table, lost); err != nil {
			return false, a.s.wrap(err)
		}
		o.over, o.leftOut = nil, true
		a.tally(o, 1) // the change counts as handled, although nothing was written
		a.pending.Add(met)
		if !deferred {
			a.clashes.Rejected(c, o.key, other.ID, keyset.LostClash{Write: write, To: other.By})
		}
		return true, nil
	}
	if err := a.remove(ctx, o, other); err != nil {
		return false, err
	}
	a.pending.Add(met)
	a.clashes.Removed(c, other.ID)
	return false, nil
}

// remove deletes the blocking row, unless it has changed meanwhile: then the next attempt
// reads it again.
func (a *applier) remove(ctx context.Context, o op, other *schema.OtherRow) error {
	row := conflict.Version{Present: true, Stamp: other.By}
	if err := a.save(ctx, o.Table, []loser{{op: &o, key: other.ID, fate: gate.Deleted, why: conflict.UniqueValue, row: row}}); err != nil {
		return a.s.wrap(err)
	}
	where, params := schema.OneVersion(o.Table.Key, other.ID, other.Xmin, nil)
	got := a.s.conn.ExecParams(ctx, "DELETE FROM "+o.Table.Tab.Only()+" AS t WHERE "+where, params, nil, nil, nil).Read()
	if got.Err != nil {
		return a.explain(o, got.Err)
	}
	return nil
}

// blockingRow returns the row that made a change violate a constraint, with the time of its last real write. It returns nil if
// there is no such row, or it cannot be read.
func (a *applier) blockingRow(ctx context.Context, o op, pg *pgconn.PgError) *schema.OtherRow {
	other := a.indexes.Holder(ctx, a.s.conn, a.s.authors, o.Table.Key, pg)
	if other == nil || other.Own || o.Table.Whole || a.clashes.Referee != nil { // a Referee looks up write times itself when it needs them
		return other
	}
	row, err := a.s.evidenceNode().DateOther(ctx, o.Table.Tab, o.Table.Key, other)
	if err != nil {
		return nil
	}
	other.By, other.Undated = row.Write(), !row.Comparable(o.At)
	return other
}
