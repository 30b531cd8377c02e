package apply

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/integrity"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/postgres"
	"healer/topology"
)

// A change of F is applied as an apply worker would, without a look at foreign keys. But where a worker would stop at
// a duplicate, it is Healer that decides to delete or overwrite a row of T, and that row may have children.

// guard returns the table's, and reads its foreign keys the first time.
func (s *Session) guard(ctx context.Context, b *Table) (_ *integrity.Guard, err error) {
	if b.guard == nil {
		b.guard, err = integrity.Open(ctx, s.conn, s.Target.Node, b.Tab, b.Key, b.Whole)
	}
	return b.guard, err
}

// displacement is a row of T whose place a change is to take.
type displacement struct {
	loser
	// inherits is set if the change's row may have the children of T's: it is another version of that row, or an
	// operator has chosen it.
	inherits bool
	// named is set if duplicates are merged and both have a key that no sequence gave. Then it may too, unless they look like
	// two things.
	named bool
}

// children returns the displacements that would take a parent from rows of T, and what each of them does to the
// table. The rows stay locked if a transaction is open.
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
	named, err := a.oneThing(ctx, b, all, local)
	if err != nil {
		return nil, nil, err
	}
	var outgoing []string // the change's own parents are not Healer's decision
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

// lockChildless locks the row that a change is to remove, until the end of the transaction. It fails if the row has
// children, unless an operator has chosen the change's row and that has their key.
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

// keepParents stops the INSERTs that would overwrite a row which others reference. Those that it lets pass get checks
// for their transaction.
func (a *applier) keepParents(ctx context.Context, b *Table, ops []*op, rows []conflict.Version, rulings map[*op]Ruling) error {
	if !strings.HasPrefix(a.s.Target.OriginName, "pg_") {
		return nil // the apply workers of pglogical and Spock overwrite such a row themselves
	}
	var all []displacement
	for i, o := range ops {
		if o.Kind != wal.MsgInsert || !rows[i].Present {
			continue
		}
		r, asked := rulings[o]
		if meeting, _ := a.meets(o, rows[i]); r.Wins || !asked && meeting == conflict.Overwrites {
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
			rulings[o] = Ruling{Stop: a.s.referenced(*o, found[i], a.clashes.Referee != nil)}
		} else {
			o.checks = b.guard.Checks([]integrity.Write{w})
		}
	}
	return postgres.Wrap(a.s.Target.Node, err) // a bare error of the server would be left to the change itself
}

// namedByKey reports whether duplicates are merged, and no sequence can have given a row its key.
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

// oneThing reports of each displacement whether its key names one thing. local has the rows of T.
func (a *applier) oneThing(ctx context.Context, b *Table, all []displacement, local []gate.Saved) ([]bool, error) {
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

// withChecks puts the checks of changes behind them.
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

// referenced is the fault for a change that would take the place of a row with children. live is set if F is alive.
func (s *Session) referenced(o op, why error, live bool) error {
	fault := &topology.Fault{
		Class: topology.Permanent, Code: "duplicate_undecided", Node: s.Target.Node,
		Hint: "give the row of " + s.Target.Node + " another key or value there, or give its children another parent",
		Err:  fmt.Errorf("transaction %s of %s has a duplicate of a row that others reference: %w", o.lsn, s.Target.Origin, why),
	}
	if !live {
		fault.Code, fault.Hint = "constraint_violated", fault.Hint+", then run the recovery again"
	}
	return fault
}

// Removable returns an error if the other row of a clash has children on T, and so cannot give way.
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
