package apply

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// refuseSharedNumbers stops, as an apply worker would, at an INSERT that meets another row with the same number of a
// sequence. To leave it out would not do: the row's later changes would hit the other one.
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
	if err := a.s.witness().Consult(ctx, b.Tab, b.Key, keys, versions); err != nil {
		return err
	}
	local, _, err := a.contents(ctx, b, met)
	if err != nil {
		return err
	}
	for i, l := range met {
		n, shared := a.sharedNumber(l.op, *versions[i], local[i])
		// An earlier change of the key deletes the row first, or has met it itself.
		if shared && l.op == ops[slices.IndexFunc(ops, func(o *op) bool { return slices.Equal(o.key, l.key) })] {
			node := a.s.Target.Node
			return &topology.Fault{
				Class: topology.Permanent, Code: "duplicate_undecided", Node: node, Hint: conflict.RenumberOn(node),
				Err: fmt.Errorf("row (%s) of %s: %w", strings.Join(l.key, ", "), b.Tab.Name, n),
			}
		}
	}
	return nil
}

// sharedNumber compares the row of an INSERT with the one that it meets, which has these contents.
func (a *applier) sharedNumber(o *op, row conflict.Version, contents gate.Saved) (conflict.SharedNumber, bool) {
	if contents.Values == nil {
		return conflict.SharedNumber{}, false
	}
	sent, by := o.sent(), keyset.Stamp{At: o.At, Author: a.s.Target.Origin}
	row.Digest = schema.Digest(contents.ValuesOf(sent.Columns))
	inserted := conflict.Version{Present: true, Digest: schema.Digest(sent.Values), Stamp: by, Inserted: by}
	return conflict.Situation{Names: []string{a.s.Target.Node, by.Author}, Versions: []conflict.Version{row, inserted}}.SharedNumber()
}
