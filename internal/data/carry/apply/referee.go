package apply

import (
	"context"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// Referee decides duplicates, in place of the conflict policy, while the origin is alive. The change alone does not show
// which row should be kept: the origin may have changed or deleted its row since, and it runs into the target's row on the
// link in the other direction.
type Referee interface {
	// Keys decides INSERTs whose keys already exist on the target.
	Keys(ctx context.Context, b *wal.Binding, keys []keyset.Key) ([]Decision, error)
	// Unique decides a change, committed at the given time, that gives the row with the given key a unique value which the
	// target's row other already has.
	Unique(ctx context.Context, b *wal.Binding, key keyset.Key, at int64, other *schema.OtherRow) (Decision, error)
	// SetAside records that the target's row with this key is a different row from the origin's. Aside reports
	// whether that was recorded.
	SetAside(b *wal.Binding, key keyset.Key)
	Aside(b *wal.Binding, key keyset.Key) bool
	// Contest records a row that may now differ between the nodes. deleted is nil unless the origin has deleted the row.
	Contest(b *wal.Binding, key keyset.Key, deleted *keyset.Stamp)
}

// Decision says which of two rows with the same key or unique value is kept, as decided by a Referee.
type Decision struct {
	// Wins is set if the origin's row replaces the target's. Otherwise the change is skipped.
	Wins bool
	Why  conflict.Reason
	// Stop, if set, ends the replay with this error before the change's transaction.
	Stop error
}

// decisions returns the decisions about changes that hit a duplicate key: those of the Referee, if there is one, and a Stop for
// each change that would orphan child rows.
func (a *applier) decisions(ctx context.Context, b *Table, ops []*op, rows []conflict.Version) (map[*op]Decision, error) {
	var asked []*op
	var keys []keyset.Key
	freed := map[string]bool{} // keys that an earlier change of the batch deletes
	for i, o := range ops {
		switch {
		case a.clashes.Referee == nil || !rows[i].Present || freed[o.key.ID()]:
		case o.Kind == wal.MsgInsert:
			asked, keys = append(asked, o), append(keys, o.key)
		case o.Kind == wal.MsgDelete && rows[i].Stamp.Author == a.s.Target.Origin:
			meeting, _ := a.decideByPolicy(o, rows[i])
			freed[o.key.ID()] = meeting == conflict.Follows
		}
	}
	out := make(map[*op]Decision, len(asked))
	if len(asked) > 0 {
		all, err := a.clashes.Referee.Keys(ctx, b.Binding, keys)
		if err != nil {
			return nil, err
		}
		for i, r := range all {
			out[asked[i]] = r
		}
	}
	return out, a.protectParents(ctx, b, ops, rows, out)
}

// decide is decideByPolicy, unless a decision or the Referee overrides it. Once a row has lost, its later changes are skipped
// too, so that they do not modify the winning row.
func (a *applier) decide(o *op, row conflict.Version, decisions map[*op]Decision) (conflict.Meeting, conflict.Reason) {
	ref := a.clashes.Referee
	r, asked := decisions[o]
	switch {
	case r.Wins:
		return conflict.Overwrites, r.Why
	case asked:
		ref.SetAside(o.Table.Binding, o.key)
		o.leftOut = true
		return conflict.Yields, r.Why
	case row.Stamp.Author != a.s.Target.Origin && a.aside(o):
		o.leftOut = true
		if o.Kind == wal.MsgDelete || o.To != nil {
			return conflict.Yields, conflict.Withdrawn
		}
		return conflict.Yields, conflict.ByPolicy
	}
	return a.decideByPolicy(o, row)
}

// untilStop returns the first stop of a batch, and the transactions before it. These have to be applied, because an apply worker
// that resumed with them would overwrite newer rows.
func untilStop(ops []op) (before []op, stop error) {
	for i := range ops {
		if ops[i].stop != nil {
			return before, ops[i].stop
		}
		if ops[i].Kind == wal.MsgCommit {
			before = ops[:i+1]
		}
	}
	return ops, nil
}

// aside reports whether a change is meant for a row that has lost its key to the target's row.
func (a *applier) aside(o *op) bool {
	ref := a.clashes.Referee
	if ref == nil || o.shared {
		return false
	}
	return ref.Aside(o.Table.Binding, o.key) && !a.uncommitted[rowID(o.Table, o.key)]
}

// noteAuthor records whether the key belongs to the origin's row or the target's after a change. The transaction is still open,
// so no commit timestamp shows that yet.
func (a *applier) noteAuthor(o op, written int64) {
	ref, key := a.clashes.Referee, o.key
	if ref == nil || o.leftOut || o.Table.Whole {
		return
	}
	if o.To != nil {
		key = o.To
	}
	switch {
	case written == 0 && o.Kind == wal.MsgInsert: // the target's row was kept, e.g. because a client updated it after the decision
		ref.SetAside(o.Table.Binding, key)
	case written > 0 && o.Kind != wal.MsgDelete && ref.Aside(o.Table.Binding, key):
		a.uncommitted[rowID(o.Table, key)] = true
	}
}

func rowID(b *Table, key keyset.Key) string {
	return keyset.Key{b.Tab.Name.Schema, b.Tab.Name.Name, schema.Spelling(b.Key, key).Encode()}.Encode()
}

// statement returns the statement and parameters to send for a change. A skipped change gets a statement that does nothing.
func (a *applier) statement(o op) (*Statement, [][]byte) {
	if o.leftOut {
		return &a.nothing, nil
	}
	return o.st, o.params
}

// decideClash decides whether the origin's row replaces another row with the same unique value. If that cannot be decided now,
// it returns refused as the error.
func (a *applier) decideClash(ctx context.Context, refused *refusedError, other *schema.OtherRow) (Decision, error) {
	o, ref := refused.o, a.clashes.Referee
	if ref == nil && resolvable(o, refused.pg, other) && a.clashes.ready(o.Table, o.key, other) {
		if !a.rule.resolution.Wins(keyset.Stamp{At: o.At, Author: a.s.Target.Origin}, other.By) {
			return Decision{}, nil
		}
		return Decision{Wins: true}, a.lockChildless(ctx, o, other, false)
	}
	c := Clash{Op: o, pg: refused.pg, Other: other}
	if ref == nil || !c.Duplicate() {
		return Decision{}, refused
	}
	r, err := ref.Unique(ctx, o.Table.Binding, c.Row(), o.At, other)
	if err != nil {
		return Decision{}, err
	}
	if r.Stop != nil {
		return Decision{}, r.Stop
	}
	if r.Wins {
		if err := a.lockChildless(ctx, o, other, r.Why == conflict.Chosen); err != nil {
			return Decision{}, err
		}
		ref.Contest(o.Table.Binding, other.ID, &keyset.Stamp{At: o.At, Author: a.s.Target.Origin})
	} else {
		ref.Contest(o.Table.Binding, other.ID, nil)
	}
	if o.To != nil && !r.Wins {
		ref.SetAside(o.Table.Binding, o.To)
	}
	a.reportContested(o)
	return r, nil
}

// Duplicate reports whether the clash is between two rows that a Referee can find by their keys.
func (c *Clash) Duplicate() bool {
	return c.pg.Code == db.UniqueViolation && c.Other != nil && !c.Op.Table.Whole && c.Op.Kind != wal.MsgTruncate
}

// Unique reports whether the clash is a unique violation, even if the other row has gone since.
func (c *Clash) Unique() bool { return c.pg.Code == db.UniqueViolation }

// Invalid reports whether a row with a key was rejected for its own values, by NOT NULL or a CHECK constraint.
func (c *Clash) Invalid() bool {
	return (c.pg.Code == db.NotNullViolation || c.pg.Code == db.CheckViolation) && !c.Op.Table.Whole
}

// reportContested reports a change that had a conflict to the Referee, if there is one.
func (a *applier) reportContested(o op) {
	ref := a.clashes.Referee
	if ref == nil {
		return
	}
	var deleted *keyset.Stamp
	if o.Kind == wal.MsgDelete || o.To != nil {
		deleted = &keyset.Stamp{At: o.At, Author: a.s.Target.Origin}
	}
	ref.Contest(o.Table.Binding, o.key, deleted)
	if o.To != nil {
		ref.Contest(o.Table.Binding, o.To, nil)
	}
}
