package merge

import (
	"context"
	"time"

	"healer/rescue"
)

// reusedKey is the reason of a saved row that a misdirected change has replaced.
const reusedKey = "reused_key"

// misdirected returns, from a survivor's tail, the versions that PostgreSQL has replaced by mistake. If the slots outlive
// a fork, the survivors read on until they are fenced off. They may skip the node's INSERT of a key that it gives out
// a second time, and then apply its UPDATE or DELETE to their own row with that key.
func (l *ledger) misdirected(t *rescue.TailTable) (out []rescue.TailChange) {
	unknownToNode := map[string]rescue.TailChange{}
	for _, c := range t.Changes {
		before, tracked := unknownToNode[c.Key.ID()]
		had, known := l.Had(rescue.Returned, c.Author, c.At)
		switch {
		case c.Unsent || c.Inserted && (had || !known):
			delete(unknownToNode, c.Key.ID())
		case tracked && had && c.Author == l.node:
			out = append(out, before)
			delete(unknownToNode, c.Key.ID())
		case tracked || c.Inserted:
			unknownToNode[c.Key.ID()] = c
		}
	}
	return out
}

// saveMisdirected saves these versions from the logs, which are the only place that still has them.
func (m *Merge) saveMisdirected(ctx context.Context) error {
	var saved []rescue.Saved
	seen := map[rowID]bool{}
	for _, n := range m.nodes() {
		if !m.misled[n.Name] {
			continue
		}
		tail, err := n.History.Tail(ctx, n.Name, n.Authors, true, func(_ string, at time.Time) bool { return at.UnixMicro() >= m.ledger.lacks })
		if err != nil {
			return err
		}
		for table, t := range tail.Tables {
			for _, c := range m.ledger.misdirected(t) {
				if id := idOf(table, c.Key); !seen[id] && c.Columns != nil {
					seen[id], saved = true, append(saved, rescue.Saved{
						Table: table, KeyColumns: t.KeyColumns, Key: c.Key, Node: n.Name, Fate: rescue.Deleted, Reason: reusedKey,
						Author: c.Author, At: c.At, Columns: c.Columns, Values: c.Values, Compared: c.Columns, SavedAt: m.since,
					})
				}
			}
		}
	}
	if len(saved) == 0 {
		return nil
	}
	m.report.Contested += len(saved)
	m.note("%d rows were deleted or overwritten before the fence, by changes of other rows to which %s had given the same keys; "+
		"they are saved from the WAL: healer repairs undo ID --dry-run --reason %s", len(saved), m.Node, reusedKey)
	return m.Repair.Save(ctx, saved)
}
