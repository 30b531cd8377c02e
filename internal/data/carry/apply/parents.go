package apply

import (
	"context"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/wal"
	"healer/internal/sql/schema"
	"healer/postgres"
)

// Changes are applied without checking foreign keys, as an apply worker does. But where an apply worker would stop at a
// duplicate key, Healer itself decides to delete or overwrite a row on the target. This file ensures that such a decision does
// not orphan the rows that reference that row (its children).

// guard returns the table's foreign key guard, and reads the foreign keys on first use.
func (s *Session) guard(ctx context.Context, b *Table) (_ *integrity.Guard, err error) {
	if b.guard == nil {
		b.guard, err = integrity.Open(ctx, s.conn, s.Target.Node, b.Tab, b.Key, b.Whole)
	}
	return b.guard, err
}

// displacement is a row on the target that a change is about to replace.
type displacement struct {
	loser
	// inherits is set if the incoming row may take over the children of the existing one: it is another version of the same
	// row, or an operator has chosen it.
	inherits bool
	// named is set if duplicates are combined and the key is a natural one, not from a sequence. The incoming row may then take
	// over the children too, unless the two rows appear to be different entities.
	named bool
}

// children returns the foreign key violations that the displacements would cause, and the write that each displacement amounts
// to. The rows stay locked if a transaction is open.
func (a *applier) children(ctx context.Context, b *Table, all []displacement) (integrity.Violations, []integrity.Write, error) {
	guard, err := a.s.guard(ctx, b)
	if err != nil || len(guard.Incoming) == 0 {
		return nil, nil, err
	}
	losers := make([]loser, len(all))
	for i, d := range all {
		losers[i] = d.loser
	}
	local, _, err := a.contents(ctx, b, losers)
	if err != nil {
		return nil, nil, err
	}
	named, err := a.sameEntity(ctx, b, all, local)
	if err != nil {
		return nil, nil, err
	}
	var outgoing []string // the change's own references are the origin's responsibility, not Healer's
	for _, f := range guard.Outgoing {
		outgoing = append(outgoing, f.Name)
	}
	writes := make([]integrity.Write, len(all))
	for i, d := range all {
		sent := d.op.sent()
		writes[i] = integrity.Write{Key: d.key, Old: integrity.RowOf(local[i].Columns, local[i].Values), Orphan: outgoing}
		if d.inherits || named[i] || schema.Digest(local[i].ValuesOf(sent.Columns)) == schema.Digest(sent.Values) {
			writes[i].New = integrity.RowOf(sent.Columns, sent.Values)
		}
	}
	found, err := guard.AwaitChildren(ctx, a.s.conn, writes)
	return found, writes, err
}

// lockChildless locks the row that a change is about to remove, until the end of the transaction. It fails if the row has
// children, unless an operator has chosen the incoming row and that row has the key which they reference.
func (a *applier) lockChildless(ctx context.Context, o op, other *schema.OtherRow, chosen bool) error {
	found, _, err := a.children(ctx, o.Table, []displacement{{loser: loser{op: &o, key: other.ID}, inherits: chosen}})
	if err != nil {
		return a.s.wrap(err)
	}
	if found[0] != nil {
		return a.s.referenced(o, found[0], a.clashes.Referee != nil)
	}
	return nil
}

// protectParents stops INSERTs that would overwrite a row which other rows reference. To the INSERTs that it allows, it adds
// checks that run in the same transaction.
func (a *applier) protectParents(ctx context.Context, b *Table, ops []*op, rows []conflict.Version, decisions map[*op]Decision) error {
	if !strings.HasPrefix(a.s.Target.OriginName, "pg_") {
		return nil // the apply workers of pglogical and Spock overwrite such a row themselves
	}
	var all []displacement
	for i, o := range ops {
		if o.Kind != wal.MsgInsert || !rows[i].Present {
			continue
		}
		r, asked := decisions[o]
		if meeting, _ := a.decideByPolicy(o, rows[i]); r.Wins || !asked && meeting == conflict.Overwrites {
			named, err := a.s.namedByKey(ctx, b, rows[i])
			if err != nil {
				return postgres.Wrap(a.s.Target.Node, err)
			}
			inherits := r.Why == conflict.Chosen || rows[i].Write().Author == a.s.Target.Origin
			all = append(all, displacement{loser{op: o, key: o.key}, inherits, named})
		}
	}
	if len(all) == 0 {
		return nil
	}
	found, writes, err := a.children(ctx, b, all)
	for i, w := range writes {
		if o := all[i].op; found[i] != nil {
			decisions[o] = Decision{Stop: a.s.referenced(*o, found[i], a.clashes.Referee != nil)}
		} else {
			o.checks = b.guard.Checks([]integrity.Write{w})
		}
	}
	return postgres.Wrap(a.s.Target.Node, err) // wrapped, because resolveGroups ignores a plain server error
}

// namedByKey reports whether duplicates are combined and the row's key cannot have come from a sequence.
func (s *Session) namedByKey(ctx context.Context, b *Table, row conflict.Version) (bool, error) {
	if s.docket() == nil || row.Sequence != "" {
		return false, nil
	}
	guard, err := s.guard(ctx, b)
	if err != nil {
		return false, err
	}
	numbered, err := guard.Numbered(ctx, s.conn)
	return !numbered, err
}

// sameEntity reports for each displacement whether the two rows with its key represent the same entity. local
// holds the target's rows.
func (a *applier) sameEntity(ctx context.Context, b *Table, all []displacement, local []gate.Saved) ([]bool, error) {
	out := make([]bool, len(all))
	var asked []int
	var pairs []integrity.Namesakes
	for i, d := range all {
		if sent := d.op.sent(); d.named && !d.inherits {
			asked = append(asked, i)
			pairs = append(pairs, integrity.Namesakes{
				Key: d.key, A: integrity.RowOf(local[i].Columns, local[i].Values), B: integrity.RowOf(sent.Columns, sent.Values),
			})
		}
	}
	if len(asked) == 0 {
		return out, nil
	}
	listed, err := schema.ReadListed(ctx, a.s.conn, a.s.docket().Merged())
	if err != nil {
		return nil, err
	}
	always := slices.ContainsFunc(listed, func(t schema.Listed) bool { return t.Name == b.Tab.Name })
	doubts, err := b.guard.CountedTwice(ctx, a.s.conn, pairs)
	for i, doubt := range doubts {
		out[asked[i]] = always || doubt == ""
	}
	return out, err
}

// withChecks inserts the checks of each change right after it.
func withChecks(ops []op) []op {
	for i := len(ops) - 1; i >= 0; i-- {
		var checks []op
		for _, c := range ops[i].checks {
			assertion := c.Assertion()
			prepared := ops[i].Table.statements
			if prepared[assertion.SQL] == nil {
				prepared[assertion.SQL] = &Statement{sql: assertion.SQL}
			}
			checks = append(checks, op{Kind: wal.MsgBegin, lsn: ops[i].lsn, st: prepared[assertion.SQL], params: assertion.Params, asserts: &c})
		}
		ops = slices.Insert(ops, i+1, checks...)
	}
	return ops
}

// referenced returns the Fault for a change that would replace a row with children. live is set if the origin is alive.
func (s *Session) referenced(o op, why error, live bool) error {
	fault := codes.New("duplicate_undecided").On(s.Target.Node).
		Remedyf("on %s, give the existing row another key or unique value, "+
			"or make the rows that reference it point to another row", s.Target.Node).
		Errorf("transaction %s of %s writes a duplicate of an existing row, which cannot be replaced because other "+
			"rows reference it by foreign key: %s", o.lsn, s.Target.Origin, integrity.WithoutRemedy(why))
	if !live {
		fault.Code, fault.Hint = "constraint_violated", fault.Hint+", then run the recovery again"
	}
	return fault
}

// Removable returns an error if the blocking row of a clash has children on the target, and so cannot be deleted.
func (c *Clash) Removable(ctx context.Context, s *Session) error {
	guard, err := s.guard(ctx, c.Op.Table)
	if err != nil {
		return s.wrap(err)
	}
	found, err := guard.AwaitChildren(ctx, s.conn, []integrity.Write{{Key: c.Other.ID}})
	if err != nil {
		return s.wrap(err)
	}
	if found[0] != nil {
		return s.referenced(c.Op, found[0], false)
	}
	return nil
}
