package apply

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"healer/internal/data/keyset"
	"healer/internal/data/repair/gate"
	"healer/internal/data/server/schema"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// Where duplicates are merged, a gap does not decide between two rows that others may reference. Its change is left out,
// and the rows are marked to be settled among the live nodes.

// docket returns T's if duplicates are merged, which they are only on PostgreSQL's own replication; else nil.
func (s *Session) docket() gate.Docket {
	if d, is := s.Target.Gate.(gate.Docket); is && d.Defers() && strings.HasPrefix(s.Target.OriginName, "pg_") {
		return d
	}
	return nil
}

// Marked returns the mark for a row that from has sent, and another with its unique value on a node. It is false unless these
// are two committed rows, of which all columns are replicated.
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

// Deferrable reports whether the clash is one of those.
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

// putOff marks the rows of such a clash, and reports whether it has. A Referee does that itself.
func (a *applier) putOff(ctx context.Context, c *Clash) (bool, error) {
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
