package apply

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"healer/internal/data/repair/gate"
	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/topology"
)

// If the configuration asks for duplicates to be combined, a replay does not choose between two rows that other rows may
// reference. It defers the decision: it skips the change, and records both rows in a mark on the server, so that the live nodes
// resolve them later.

// docket returns the target's register of deferred duplicates. It returns nil unless duplicates are combined, which is only
// supported with native logical replication.
func (s *Session) docket() gate.Docket {
	if d, is := s.Target.Gate.(gate.Docket); is && d.Defers() && strings.HasPrefix(s.Target.OriginName, "pg_") {
		return d
	}
	return nil
}

// Marked returns the mark for a duplicate: the row with the given key, sent by node from, and the row other, which has
// the same unique value on node on. It returns false unless these are two distinct committed rows and all of their
// columns are replicated.
func Marked(b *wal.Binding, key keyset.Key, from string, other *schema.OtherRow, on string) (topology.Duplicate, bool) {
	return topology.Duplicate{
		Table: b.Rel.Table, Columns: b.KeyColumns(), Keys: [2][]string{key, other.ID},
		Nodes: [2]string{from, cmp.Or(other.By.Author, on)}, Unique: strings.Join(other.Value.Columns, ", "),
	}, sendsAll(b) && !other.Own && !slices.Equal(schema.Spelling(b.Key, key), schema.Spelling(b.Key, other.ID))
}

// sendsAll reports whether all columns of a table are replicated.
func sendsAll(b *wal.Binding) bool {
	return !slices.ContainsFunc(b.Tab.Stored(), func(c string) bool { return !slices.Contains(b.Rel.Names(), c) })
}

// Deferrable reports whether the clash may be deferred: duplicates are combined, and foreign keys reference the table.
func (c *Clash) Deferrable(ctx context.Context, s *Session) (bool, error) {
	if s.docket() == nil || !c.Duplicate() {
		return false, nil
	}
	guard, err := s.guard(ctx, c.Op.Table)
	if err != nil {
		return false, s.wrap(err)
	}
	return len(guard.Incoming) > 0, nil
}

// deferDuplicate marks the two rows of a deferrable clash, and reports whether it did. With a Referee it does nothing, because
// the Referee marks them.
func (a *applier) deferDuplicate(ctx context.Context, c *Clash) (bool, error) {
	if a.clashes.Referee != nil {
		return false, nil
	}
	if deferrable, err := c.Deferrable(ctx, a.s); !deferrable {
		return false, err
	}
	d, distinct := Marked(c.Op.Table.Binding, c.Row(), a.s.Target.Origin, c.Other, a.s.Target.Node)
	if !distinct {
		return false, nil
	}
	return a.s.docket().Defer(ctx, a.s.Target.Node, d)
}
