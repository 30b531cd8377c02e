package replay

import (
	"context"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Translator is a Mesh that can turn messages from the engine's queue into SQL, which then runs in their transactions.
type Translator interface {
	// Translate returns no SQL for a message that is to be passed to Take.
	Translate(ctx context.Context, lsn topology.LSN, message map[string]string) (apply.Queued, error)
}

// hasQueue reports whether the engine is one that replicates DDL through a queue table.
func (r *replay) hasQueue() bool { return r.gap.Queue.Name != "" }

// queued carries out a message from the engine's queue, if it is in the gap and the target has not received it.
func (r *replay) queued(ctx context.Context, rel *wal.Relation, m *wal.Change) error {
	if m.Kind != wal.MsgInsert || r.gap.Take == nil {
		return nil
	}
	r.recorded = true
	if !r.tx.inGap {
		return nil
	}
	r.queuedAt = append(r.queuedAt, db.Timestamp(r.tx.time))
	if err := r.enter(ctx); err != nil || !r.tx.apply {
		return err
	}
	row := map[string]string{}
	for i, c := range rel.Columns {
		if m.New[i].Kind == wal.DatumText {
			row[c.Name] = string(m.New[i].Text)
		}
	}
	if err := r.target.Drain(ctx); err != nil {
		return err
	}
	return r.carryOut(ctx, row)
}

func (r *replay) carryOut(ctx context.Context, message map[string]string) error {
	mesh, translates := r.gap.Mesh.(Translator)
	if !translates {
		return r.gap.Take(ctx, r.tx.lsn, message)
	}
	q, err := mesh.Translate(ctx, r.tx.lsn, message)
	if err != nil {
		return err
	}
	if q.SQL == "" {
		return r.gap.Take(ctx, r.tx.lsn, message)
	}
	if q.Role != "" {
		r.unbind()
	}
	q.Queue = r.gap.Queue
	return r.target.Run(ctx, q)
}

// learnInterim adds a name that a table had only between two queued statements, and that no replication set shows.
func (r *replay) learnInterim(ctx context.Context, f *relation) error {
	if !r.hasQueue() || r.tables[f.rel.Table] {
		return nil
	}
	if !f.now.Dropped {
		r.tables[f.rel.Table] = r.tables[f.now.Rel.Table]
		return nil
	}
	tab, err := r.catalog(ctx, f.rel.Table)
	r.tables[f.rel.Table] = tab != nil
	return err
}

// compareFilled schedules a full comparison for the tables that queued DDL in the gap has created or rewritten. The
// stream lacks the rows that CREATE TABLE AS wrote, and those from before the source published the table. A conversion
// also converts the rows that other nodes have written after it, and misses those that the target has written before.
func (r *replay) compareFilled(ctx context.Context) ([]topology.TableName, error) {
	if len(r.queuedAt) == 0 || r.gap.Books == nil {
		return nil, nil
	}
	filled, err := schema.FilledAt(ctx, r.gap.Books.Conn, r.queuedAt)
	filled = slices.DeleteFunc(filled, func(name topology.TableName) bool { return !r.tables[name] })
	for _, name := range filled {
		r.whole[name] = true
	}
	return filled, err
}

// awaitsQueued reports whether the target's table still has its logged names because the origin's statement that
// changed them on the source comes later in the gap. This holds even if an operator has run earlier ones by hand.
func (r *replay) awaitsQueued(m migration) bool {
	if _, err := wal.Bind(m.node, m.rel, m.old); err != nil || !r.hasQueue() {
		return false
	}
	return slices.ContainsFunc(m.now.By, func(a wal.Alteration) bool {
		return a.At > m.at && slices.Contains(r.check.originIDs, uint32(a.Origin)) //nolint:gosec // an OID
	})
}

// partial lists the tables that must not be compared in full, because their replication sets leave something out.
func (r *replay) partial(ctx context.Context) ([]topology.TableName, error) {
	if !r.hasQueue() || r.gap.Books == nil || len(r.whole) == 0 {
		return nil, nil
	}
	return schema.Partial(ctx, r.gap.Books.Conn, r.gap.Queue.Schema, r.queuedAt)
}
