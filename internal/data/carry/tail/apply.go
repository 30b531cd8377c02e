package tail

import (
	"context"
	"errors"
	"slices"

	"healer/internal/data/carry/apply"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/wal"
	"healer/topology"
)

// Applied says how much of a tail was accepted and applied.
type Applied struct {
	Transactions int
	// Obstacle is the reason why the next transaction was rejected; empty if none was.
	Obstacle conflict.Obstacle
}

var errLeftOut = errors.New("a transaction that the former primary never replicated conflicts with the new primary's data, so it and the later ones are not applied; review them with healer repairs list")

// Apply applies the transactions from the session's progress up to until, and stops at the first one that the rule rejects. The
// progress, which is flushed to disk, then shows where the rejected transactions begin. tables lists the tables that the
// session's node subscribes to.
func (l Log) Apply(ctx context.Context, s *apply.Session, rule conflict.Tail, tables []topology.TableName, until topology.LSN) (Applied, error) {
	a := &tailApplier{session: s, intact: apply.NewIntact(s, rule), rule: rule, subscribed: tables}
	err := l.each(ctx, Span{s.Progress(), until}, func(_ *wal.Stream, m *wal.Change) error {
		if err := a.take(ctx, m); err != nil || a.Obstacle == "" {
			return err
		}
		return errLeftOut
	})
	if errors.Is(err, errLeftOut) {
		err = nil
	}
	if err == nil && a.Transactions > 0 {
		err = s.Reach(ctx, s.Progress())
	}
	return a.Applied, err
}

// tailApplier collects and applies one transaction at a time.
type tailApplier struct {
	Applied
	session    *apply.Session
	intact     *apply.Intact
	rule       conflict.Tail
	subscribed []topology.TableName
	tables     wal.PerRelation[*apply.Table]

	tx      conflict.TailTransaction
	changes []apply.Change
}

func (a *tailApplier) take(ctx context.Context, m *wal.Change) (err error) {
	switch m.Kind {
	case wal.MsgBegin:
		a.tx, a.changes = conflict.TailTransaction{}, nil
	case wal.MsgCommit:
		if len(a.changes) == 0 {
			return nil
		}
		a.Obstacle, err = a.intact.Try(ctx, m.Tx.EndLSN, m.Tx.Time, a.changes)
		if err == nil && a.Obstacle == "" {
			a.Transactions++
		}
	case wal.MsgTruncate:
		a.tx.Truncates = true
		a.Obstacle = a.rule.Judge(a.tx)
	default:
		return a.collect(ctx, m)
	}
	return err
}

func (a *tailApplier) collect(ctx context.Context, m *wal.Change) error {
	t, err := a.table(ctx, m.Rel)
	if err != nil {
		return err
	}
	c, fits := changeOf(t, m)
	if !fits {
		a.Obstacle = conflict.OtherShape
		return nil
	}
	a.changes = append(a.changes, c)
	a.tx.Changes, a.tx.Bytes, a.tx.Altered = len(a.changes), a.tx.Bytes+len(m.Raw), max(a.tx.Altered, t.Tab.Named)
	for _, column := range t.Columns {
		a.tx.Altered = max(a.tx.Altered, column.Altered)
	}
	a.Obstacle = a.rule.Judge(a.tx)
	return nil
}

// table returns the target's table if the relation's changes fit it without conversion, and nil otherwise.
func (a *tailApplier) table(ctx context.Context, rel *wal.Relation) (*apply.Table, error) {
	t, known := a.tables.Of(rel)
	if known || !slices.Contains(a.subscribed, rel.Table) {
		return *t, nil
	}
	// The stream may repeat a Relation message within a transaction. Reuse the table, so that its rows are tracked together.
	if at := slices.IndexFunc(a.changes, func(c apply.Change) bool { return c.Table.Rel.SameAs(rel) }); at >= 0 {
		*t = a.changes[at].Table
		return *t, nil
	}
	tab, err := a.session.Table(ctx, rel.Table)
	if b, unfit := wal.Bind(a.session.Target.Node, rel, tab); unfit == nil {
		*t = apply.NewTable(b)
	}
	return *t, err
}

// changeOf copies a change. It returns false if no statement can apply the change to the table.
func changeOf(t *apply.Table, m *wal.Change) (apply.Change, bool) {
	c := apply.Change{Kind: m.Kind, Table: t, Old: copyOf(m.Old), New: copyOf(m.New)}
	if t == nil || m.Kind != wal.MsgInsert && (!t.Updates || t.Whole && m.OldKind != wal.WholeOldRow) || c.Key() == nil {
		return c, false
	}
	if m.Kind != wal.MsgUpdate || m.Old == nil {
		return c, true
	}
	to, named := c.MovedTo()
	c.Moved = !slices.Equal(to, c.Key())
	renumbered := slices.ContainsFunc(t.KeyAt, func(i int) bool {
		return t.Columns[i].GeneratedAlways && !slices.Equal(c.Old[i].Text, c.New[i].Text)
	})
	return c, named && !renumbered
}

func copyOf(row wal.Tuple) wal.Tuple {
	out := slices.Clone(row)
	for i, d := range out {
		out[i].Text = d.Value()
	}
	return out
}
