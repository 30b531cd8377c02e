package apply

import (
	"context"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
)

// Referee decides duplicates in place of the Resolution if F is alive. F may have changed or deleted its row
// since, and meets T's row in the other direction. So the change alone does not show what should stand.
type Referee interface {
	// Keys rules on INSERTs of keys that T has.
	Keys(ctx context.Context, b *wal.Binding, keys []keyset.Key) ([]Ruling, error)
	// Unique rules on a change, committed at that time, that gives the row with that key a unique value of another row of T.
	Unique(ctx context.Context, b *wal.Binding, key keyset.Key, at int64, other *schema.OtherRow) (Ruling, error)
	// SetAside records that T's row with this key is not the one that F means by it, and Aside reports that.
	SetAside(b *wal.Binding, key keyset.Key)
	Aside(b *wal.Binding, key keyset.Key) bool
	// Contest records a row that may now differ between the nodes. deleted is nil unless F has deleted it.
	Contest(b *wal.Binding, key keyset.Key, deleted *keyset.Stamp)
}

// Ruling is a Referee's decision.
type Ruling struct {
	// Wins is set if F's row takes the place of T's. Otherwise the change is left out.
	Wins bool
	Why  conflict.Reason
	// Stop ends the replay before the change's transaction.
	Stop error
}

// rulings has those about the changes that meet a duplicate: the Referee's, if there is one, and a Stop for each that
// would take a parent from its children.
func (a *applier) rulings(ctx context.Context, b *Table, ops []*op, rows []conflict.Version) (map[*op]Ruling, error) {
	var asked []*op
	var keys []keyset.Key
	freed := map[string]bool{} // keys that an earlier change of the batch deletes
	for i, o := range ops {
		switch {
		case a.clashes.Referee == nil || !rows[i].Present || freed[o.key.ID()]:
		case o.Kind == wal.MsgInsert:
			asked, keys = append(asked, o), append(keys, o.key)
		case o.Kind == wal.MsgDelete && rows[i].Stamp.Author == a.s.Target.Origin:
			meeting, _ := a.meets(o, rows[i])
			freed[o.key.ID()] = meeting == conflict.Follows
		}
	}
	out := make(map[*op]Ruling, len(asked))
	if len(asked) > 0 {
		all, err := a.clashes.Referee.Keys(ctx, b.Binding, keys)
		if err != nil {
			return nil, err
		}
		for i, r := range all {
			out[asked[i]] = r
		}
	}
	return out, a.keepParents(ctx, b, ops, rows, out)
}

// ruled is meets, unless the Referee has a say. The later changes of a row that has lost are left out with
// it: they must not hit the winner.
func (a *applier) ruled(o *op, row conflict.Version, rulings map[*op]Ruling) (conflict.Meeting, conflict.Reason, error) {
	ref := a.clashes.Referee
	r, asked := rulings[o]
	switch {
	case r.Stop != nil:
		return conflict.Stops, r.Why, r.Stop
	case r.Wins:
		return conflict.Overwrites, r.Why, nil
	case asked:
		ref.SetAside(o.Table.Binding, o.key)
		o.leftOut = true
		return conflict.Yields, r.Why, nil
	case ref != nil && row.Stamp.Author != a.s.Target.Origin && ref.Aside(o.Table.Binding, o.key) && !a.uncommitted[rowID(o.Table, o.key)]:
		if o.leftOut = true; o.Kind == wal.MsgDelete || o.To != nil {
			return conflict.Yields, conflict.Withdrawn, nil
		}
		return conflict.Yields, conflict.ByPolicy, nil
	}
	meeting, why := a.meets(o, row)
	return meeting, why, nil
}

// noteAuthor records whose row has the key after a change. If it is F's, no commit timestamp shows that yet.
func (a *applier) noteAuthor(o op, written int64) {
	ref, key := a.clashes.Referee, o.key
	if ref == nil || o.leftOut || o.Table.Whole {
		return
	}
	if o.To != nil {
		key = o.To
	}
	switch {
	case written == 0 && o.Kind == wal.MsgInsert: // T's row has stayed, as when a client has updated it since the ruling
		ref.SetAside(o.Table.Binding, key)
	case written > 0 && o.Kind != wal.MsgDelete && ref.Aside(o.Table.Binding, key):
		a.uncommitted[rowID(o.Table, key)] = true
	}
}

func rowID(b *Table, key keyset.Key) string {
	return keyset.Key{b.Tab.Name.Schema, b.Tab.Name.Name, schema.Spelling(b.Key, key).Encode()}.Encode()
}

// statement returns what is sent for a change. One that is left out changes no row.
func (a *applier) statement(o op) (*Statement, [][]byte) {
	if o.leftOut {
		return &a.nothing, nil
	}
	return o.st, o.params
}

// ruleOnClash decides whether F's row takes the place of another with its unique value. If that cannot be
// decided now, the error is the refusal.
func (a *applier) ruleOnClash(ctx context.Context, refused *refusedError, other *schema.OtherRow) (Ruling, error) {
	o, ref := refused.o, a.clashes.Referee
	if ref == nil && resolvable(o, refused.pg, other) && a.clashes.ready(o.Table, o.key, other) {
		if !a.rule.resolution.Wins(keyset.Stamp{At: o.At, Author: a.s.Target.Origin}, other.By) {
			return Ruling{}, nil
		}
		return Ruling{Wins: true}, a.lockChildless(ctx, o, other, false)
	}
	c := Clash{Op: o, pg: refused.pg, Other: other}
	if ref == nil || !c.Duplicate() {
		return Ruling{}, refused
	}
	r, err := ref.Unique(ctx, o.Table.Binding, c.Row(), o.At, other)
	if err != nil {
		return Ruling{}, err
	}
	if r.Stop != nil {
		return Ruling{}, r.Stop
	}
	if r.Wins {
		if err := a.lockChildless(ctx, o, other, r.Why == conflict.Chosen); err != nil {
			return Ruling{}, err
		}
		ref.Contest(o.Table.Binding, other.ID, &keyset.Stamp{At: o.At, Author: a.s.Target.Origin})
	} else {
		ref.Contest(o.Table.Binding, other.ID, nil)
	}
	if o.To != nil && !r.Wins {
		ref.SetAside(o.Table.Binding, o.To)
	}
	a.contest(o)
	return r, nil
}

// Duplicate reports whether the clash is between two rows that a Referee can find by their keys.
func (c *Clash) Duplicate() bool {
	return c.pg.Code == db.UniqueViolation && c.Other != nil && !c.Op.Table.Whole && c.Op.Kind != wal.MsgTruncate
}

// Invalid reports whether a row with a key is refused for its own values.
func (c *Clash) Invalid() bool {
	return (c.pg.Code == db.NotNullViolation || c.pg.Code == db.CheckViolation) && !c.Op.Table.Whole
}

// contest tells the Referee, if there is one, of a change that has met a conflict.
func (a *applier) contest(o op) {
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
