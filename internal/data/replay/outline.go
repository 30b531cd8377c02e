package replay

import (
	"context"
	"errors"
	"io"
	"time"

	"healer/internal/data/wal"
	"healer/topology"
)

// Outline is a change in a node's log, without its values.
type Outline struct {
	// At is the commit timestamp of its transaction. Origin is the replication origin under which that was
	// applied; empty for one of the node's own, and if the origin was dropped.
	At     time.Time
	Origin string
	Table  topology.TableName
	// Key identifies the row, with nil for NULL. It is empty for a TRUNCATE, and without a replica identity.
	Key map[string]*string
	// Seeks is set for an UPDATE or DELETE, which does nothing where the row is missing.
	Seeks bool
}

// Outlines reads a stream up to a position. It calls visit with each change of the wanted transactions,
// until that returns false.
func Outlines(ctx context.Context, s *wal.Stream, until topology.LSN, wanted func(at time.Time) bool, visit func(Outline) bool) error {
	epoch := time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)
	rels := map[uint32]*wal.Relation{}
	var tx Outline
	for want := false; ; {
		m, err := s.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case m.Kind == wal.MsgBegin && m.LSN >= until:
			return nil
		case m.Kind == wal.MsgBegin:
			tx = Outline{At: epoch.Add(time.Duration(m.Time) * time.Microsecond)}
			want = wanted(tx.At)
		case m.Kind == wal.MsgOrigin:
			tx.Origin = m.Origin
		case m.Kind == wal.MsgRelation:
			rels[m.Rel.ID] = m.Rel
		case want && !tx.changes(m, rels, visit):
			return nil
		}
	}
}

// changes visits those of a message of the transaction, and reports whether to go on.
func (o Outline) changes(m wal.Message, rels map[uint32]*wal.Relation, visit func(Outline) bool) bool {
	o.Seeks = m.Kind == wal.MsgUpdate || m.Kind == wal.MsgDelete
	ids, keyed := m.RelIDs, o.Seeks || m.Kind == wal.MsgInsert
	if keyed {
		ids = []uint32{m.RelID}
	}
	for _, id := range ids {
		rel, described := rels[id]
		if !described {
			continue
		}
		if o.Table = rel.Table; keyed {
			o.Key = oldKey(rel, m)
		}
		if !visit(o) {
			return false
		}
	}
	return true
}

func oldKey(rel *wal.Relation, m wal.Message) map[string]*string {
	row, key := m.Old, map[string]*string{}
	if row == nil {
		row = m.New
	}
	for i, c := range rel.Columns {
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
