package replay

import (
	"context"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Outline summarizes a change in a node's WAL, without the row's values.
type Outline struct {
	// At is the transaction's commit timestamp. Origin is the replication origin under which it was applied. It is empty for a
	// local transaction, and also if the replication origin has been dropped.
	At     time.Time
	Origin string
	Table  topology.TableName
	// Key identifies the row, with nil for NULL. It is empty for a TRUNCATE, and without a replica identity.
	Key map[string]*string
	// Seeks is set for an UPDATE or DELETE, which does nothing where the row is missing.
	Seeks bool
}

// Outlines reads a stream up to an LSN. It calls visit for each change of the transactions that wanted accepts,
// until visit returns false.
func Outlines(ctx context.Context, s *wal.Stream, until topology.LSN, wanted func(at time.Time) bool, visit func(Outline) bool) error {
	want := false
	for c, err := range wal.NewReader(s).Changes(ctx) {
		switch {
		case err != nil:
			return err
		case c.Tx.CommitLSN >= until:
			return nil
		case c.Kind == wal.MsgBegin:
			want = wanted(keyset.Time(c.Tx.Time))
		case want && !outline(c, visit):
			return nil
		}
	}
	return nil
}

// outline visits each table of a change, and reports whether to go on.
func outline(c *wal.Change, visit func(Outline) bool) bool {
	o := Outline{At: keyset.Time(c.Tx.Time), Origin: c.Tx.Origin, Seeks: c.Kind == wal.MsgUpdate || c.Kind == wal.MsgDelete}
	if c.Rel != nil {
		o.Table, o.Key = c.Rel.Table, oldKey(c)
		return visit(o)
	}
	for _, rel := range c.Truncated {
		o.Table = rel.Table
		if !visit(o) {
			return false
		}
	}
	return true
}

func oldKey(change *wal.Change) map[string]*string {
	row, key := change.Old, map[string]*string{}
	if row == nil {
		row = change.New
	}
	for i, c := range change.Rel.Columns {
		switch {
		case !c.Key || i >= len(row):
		case row[i].Kind == wal.DatumNull:
			key[c.Name] = nil
		case row[i].Kind == wal.DatumText:
			key[c.Name] = new(string(row[i].Text))
		}
	}
	return key
}
