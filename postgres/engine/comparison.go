package engine

import (
	"context"
	"slices"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// pendingComparisons returns the Owed marks among the names. Each is a record on the server that rows must still be compared with
// a node.
func pendingComparisons(database string, names []string) []topology.Owed {
	var out []topology.Owed
	for _, name := range names {
		if o, ok := mark.ParseOwed(database, name); ok {
			out = append(out, o)
		}
	}
	return out
}

// Owe records on node that all rows must still be compared with other, because of a gap in origin's transactions. It is
// idempotent.
func (e *Engine) Owe(ctx context.Context, node, other, origin string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		return markPending(ctx, tx, s, other, origin)
	})
}

// OweBacklog records on node that the node away is down, and has confirmed node's WAL up to from. Rows written after that must be
// compared when it returns. If there already is such a mark, the older one is kept.
func (e *Engine) OweBacklog(ctx context.Context, node, away string, from topology.LSN) error {
	return e.oweFrom(ctx, node, away, topology.BacklogRows, from)
}

// OweDelayed is OweBacklog for a live node that has fallen behind.
func (e *Engine) OweDelayed(ctx context.Context, node, behind string, from topology.LSN) error {
	return e.oweFrom(ctx, node, behind, topology.DelayedRows, from)
}

func (e *Engine) oweFrom(ctx context.Context, node, other, kind string, from topology.LSN) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	prefix := mark.OwedRowsOf(s.Database(), other, other) + kind
	_, err = s.MarkFirst(ctx, prefix, prefix+from.String())
	return err
}

// markPending creates the mark unless it exists.
func markPending(ctx context.Context, tx postgres.Tx, s *postgres.Server, other, origin string) error {
	return markOnce(ctx, tx, mark.Owed(s.Database(), other, origin))
}

func markOnce(ctx context.Context, tx postgres.Tx, name string) error {
	have, err := postgres.LockMarks(ctx, tx, name)
	if err != nil || (len(have) > 0 && have[0] == name) {
		return err
	}
	return postgres.CreateMark(ctx, tx, name)
}

// These limit the marks that list rows. Beyond maxMarksPerTable the whole table is marked for comparison, and beyond
// maxMarksPerNode all tables are.
const (
	maxMarksPerTable = 64
	maxMarksPerNode  = 128
)

// OweRows is Owe for some rows of one table only.
func (e *Engine) OweRows(ctx context.Context, node, other, origin string, rows mark.Rows) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	return s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		have, err := postgres.LockMarks(ctx, tx, mark.OwedRowsOf(s.Database(), other, origin))
		if err != nil {
			return err
		}
		want := missingMarks(s.Database(), other, origin, rows, have)
		if len(have)+len(want) > maxMarksPerNode {
			return markPending(ctx, tx, s, other, origin)
		}
		for _, name := range want {
			if err := postgres.CreateMark(ctx, tx, name); err != nil {
				return err
			}
		}
		return nil
	})
}

// missingMarks returns the marks that must be created for the rows, in addition to the existing ones in have.
func missingMarks(database, other, origin string, rows mark.Rows, have []string) []string {
	whole := mark.OwedRows(database, other, origin, mark.Rows{Table: rows.Table})
	if slices.Contains(have, whole[0]) {
		return nil
	}
	ofTable := 0
	for _, name := range have {
		o, _ := mark.ParseOwed(database, name)
		if r, ok := mark.RowsOf(o); ok && r.Table == rows.Table {
			ofTable++
		}
	}
	names := slices.DeleteFunc(mark.OwedRows(database, other, origin, rows), func(n string) bool { return slices.Contains(have, n) })
	if ofTable+len(names) > maxMarksPerTable {
		return whole
	}
	return names
}
