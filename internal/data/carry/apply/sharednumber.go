package apply

import (
	"context"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
)

// refuseSharedNumbers stops the replay, as an apply worker would, at an INSERT that hits a different row with the same
// sequence-generated key. Skipping the INSERT would be wrong, because the row's later changes would modify the other row.
func (a *applier) refuseSharedNumbers(ctx context.Context, b *Table, ops []*op, rows []conflict.Version) error {
	var met []loser
	var keys []keyset.Key
	var versions []*conflict.Version
	for i, o := range ops {
		if o.Kind == wal.MsgInsert && rows[i].Sequence != "" && a.clashes.Referee == nil {
			met, keys, versions = append(met, loser{op: o, key: o.key}), append(keys, o.key), append(versions, &rows[i])
		}
	}
	if len(met) == 0 {
		return nil
	}
	if err := a.s.evidenceNode().Consult(ctx, b.Tab, b.Key, keys, versions); err != nil {
		return err
	}
	local, _, err := a.contents(ctx, b, met)
	if err != nil {
		return err
	}
	for i, l := range met {
		n, shared := a.sharedNumber(l.op, *versions[i], local[i])
		// Only the first change to the key counts: an earlier one has either deleted the row or hit it already.
		if shared && l.op == ops[slices.IndexFunc(ops, func(o *op) bool { return slices.Equal(o.key, l.key) })] {
			node := a.s.Target.Node
			return codes.New("duplicate_undecided").On(node).Remedy(conflict.RenumberOn(node)).
				Errorf("the recovery has stopped, because two nodes have used key (%s) of table %s for "+
					"different rows: %w", strings.Join(l.key, ", "), b.Tab.Name, n)
		}
	}
	return nil
}

// sharedNumber reports whether an INSERT and the existing row, with the given contents, are different rows with
// the same sequence value.
func (a *applier) sharedNumber(o *op, row conflict.Version, contents gate.Saved) (conflict.SharedNumber, bool) {
	if contents.Values == nil {
		return conflict.SharedNumber{}, false
	}
	sent, by := o.sent(), keyset.Stamp{At: o.At, Author: a.s.Target.Origin}
	row.Digest = schema.Digest(contents.ValuesOf(sent.Columns))
	inserted := conflict.Version{Present: true, Digest: schema.Digest(sent.Values), Stamp: by, Inserted: by}
	return conflict.Situation{Names: []string{a.s.Target.Node, by.Author}, Versions: []conflict.Version{row, inserted}}.SharedNumber()
}
