package rejoin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/data/carry/tail"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/unique/unblock"
	"healer/internal/mesh"
	"healer/internal/rules/term"
	"healer/internal/sql/schema"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// maxPasses is how often one run of the plan may compare the rows of a tail.
	maxPasses = 7
	// sparingPasses is how many of these passes take the rows of waiting commits from the source's WAL.
	sparingPasses = 3
	// maxMarkedRows is roughly how many rows of one table can be named in marks, the servers' records of pending comparisons.
	maxMarkedRows = 2000
	// stoppedLimit is how long to wait for the node's apply workers when they are stopped by something other
	// than a row of the tail.
	stoppedLimit = 20 * time.Second
)

// tailUndo reverts the discarded transactions on the deposed node, by giving it the source's version of each affected row.
type tailUndo struct {
	*tailAttempt
	group *mesh.Group
	specs []rowsync.Spec
	// cleared is set once the rows that might block the node's apply workers are removed. stuck is set if the
	// workers stay stopped anyway.
	cleared, stuck bool
}

// undoTail returns when no change of the discarded transactions is left on the node.
func (t *tailAttempt) undoTail(ctx context.Context) error {
	if !t.last().leavesOut() {
		return nil
	}
	rows, err := t.leftOutRows(ctx)
	if err != nil {
		return err
	}
	if err := t.markOthers(ctx, rows); err != nil {
		return err
	}
	g := t.Group(t.plan.Node, t.source.Name)
	tables, err := g.Tables(ctx)
	if err != nil {
		return err
	}
	b := &tailUndo{tailAttempt: t, group: g}
	for _, s := range rowsync.Specs(tables) {
		if set := rows[s.Name]; set != nil && !mesh.OmitsRows(s.Omits) { // otherwise the table may differ by design
			s.KeyColumns, s.Keys, s.Omits = set.KeyColumns, set.Keys, nil
			b.specs = append(b.specs, s)
		}
	}
	return b.restore(ctx)
}

// leftOutRows returns the rows to restore. It fails while an unsent migration prevents that.
func (t *tailAttempt) leftOutRows(ctx context.Context) (map[topology.TableName]*bykey.RowSet, error) {
	migration, err := t.log.Migration(ctx, t.last().Span)
	if err != nil {
		return nil, postgres.Wrap(t.plan.Node, err)
	}
	if err := t.awaitMigration(ctx, migration.Statements); err != nil {
		return nil, err
	}
	rows, err := t.log.Rows(ctx, t.last().Span)
	delete(rows, schema.Journal())
	for _, table := range migration.Converted {
		rows[table] = &bykey.RowSet{Table: table}
	}
	return rows, postgres.Wrap(t.plan.Node, err)
}

// markOthers marks the rows for a comparison with each node that is not known to have its subscription to the deposed primary
// disabled, because its apply worker may receive the tail.
func (t *tailAttempt) markOthers(ctx context.Context, rows map[topology.TableName]*bykey.RowSet) error {
	for _, other := range t.Observation().Nodes {
		_, reads := other.From(t.plan.Node)
		if _, stopped := stoppedByFence(other, t.plan.Node); stopped || other.Reachable && !reads {
			continue
		}
		for _, n := range t.readers {
			for _, set := range rows {
				if err := t.engine.OweRows(ctx, n.Name, other.Name, t.plan.Node, markOf(set)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// markOf returns the mark for a set of rows, or for their whole table if there are too many.
func markOf(set *bykey.RowSet) mark.Rows {
	rows := mark.Rows{Table: set.Table}
	if len(set.Keys) <= maxMarkedRows {
		rows.Columns = set.KeyColumns
		for _, key := range set.Keys {
			rows.Keys = append(rows.Keys, key)
		}
	}
	return rows
}

// restore repeats the comparison until one comparison has found or made all rows equal, and nothing else has changed them in the
// meantime.
func (b *tailUndo) restore(ctx context.Context) error {
	if len(b.specs) == 0 {
		return nil
	}
	if err := b.checkHasAll(ctx, b.source.Name, []string{b.plan.Node}); err != nil {
		return err
	}
	if b.Terms.ByColumn {
		if err := b.clear(ctx); err != nil {
			return err
		}
	}
	if err := b.await(ctx); err != nil {
		return err
	}
	// A node that is behind confirms nothing after the undo either.
	spare := b.source.StandbyNames != "" && !term.WasBehind(b.Observation(), b.plan.Node)
	var left, err error
	for i := range maxPasses {
		if spare && i < sparingPasses {
			left, err = b.passAroundWaiting(ctx)
		} else {
			left, err = b.pass(ctx, tail.Waiting{})
		}
		if err != nil || left == nil {
			return err
		}
	}
	return fmt.Errorf("%s cannot rejoin yet, because rows that it wrote but never replicated could not be reset to the other nodes' version: %w", b.plan.Node, left)
}

// pass compares and restores the rows once, except for those of the given waiting commits. left says why another pass is needed.
func (b *tailUndo) pass(ctx context.Context, w tail.Waiting) (left, err error) {
	specs := without(b.specs, w)
	if len(specs) == 0 {
		return left, err
	}
	cleared, busy := b.cleared, map[topology.TableName]*bykey.RowSet{}
	mode := b.mode(busy)
	mode.Unrelated, mode.Repairing = map[string][]uint32{b.source.Name: w.XIDs}, w.Spare
	found, err := rowsync.Run(ctx, b.group, rowsync.Tables(specs...), mode)
	b.restored += found.Repaired
	if err != nil {
		return nil, postgres.Wrap(b.plan.Node, err)
	}
	found.Unsettled = rowsync.Found{} // the source's next write replaces such a row
	left = found.Err()
	if left == nil && (len(busy) > 0 || cleared != b.cleared) {
		left = b.unsettled()
	}
	return left, b.copyBusyRows(ctx, busy)
}

func (b *tailUndo) unsettled() error {
	return codes.New("unsettled").Transient().Errorf("clients change rows faster than they can be copied to the "+
		"returned node %s; agents try again by themselves", b.plan.Node)
}

// checkSource fails if the source's rows may no longer replace the node's.
func (b *tailUndo) checkSource(ctx context.Context) error {
	return b.guardSource(b.source.Name, []string{b.plan.Node, b.source.Name})(ctx)
}

// mode returns the options for the comparison. It collects in busy the rows that the node lacks and that change
// too often to be compared.
func (b *tailUndo) mode(busy map[topology.TableName]*bykey.RowSet) rowsync.Mode {
	return b.restoring(rowsync.Mode{Options: rowsync.Options{
		Cluster: b.plan.Cluster, Barrier: b.await,
		Found: func(set bykey.RowSet, row bykey.Divergence) {
			other := func(v bykey.RowVersion) bool { return v.Present != (v.Node == b.source.Name) }
			if set.Whole || row.State != bykey.RowUnsettled || slices.ContainsFunc(row.Versions, other) {
				return
			}
			if busy[set.Table] == nil {
				busy[set.Table] = &bykey.RowSet{Table: set.Table, KeyColumns: set.KeyColumns}
			}
			busy[set.Table].Keys = append(busy[set.Table].Keys, row.Key)
		},
	}}, b.source.Name, []string{b.plan.Node, b.source.Name})
}

func (b *tailUndo) copyBusyRows(ctx context.Context, busy map[topology.TableName]*bykey.RowSet) error {
	if len(busy) == 0 {
		return nil
	}
	peers, err := b.Peers(ctx, []string{b.source.Name, b.plan.Node})
	defer step.ClosePeers(ctx, peers)
	for _, rows := range busy {
		if err == nil {
			err = postgres.Wrap(b.plan.Node, tail.Supply(ctx, peers[0], peers[1], *rows))
		}
	}
	return err
}

// linksTo are the links from the readers to some nodes.
func (t *tailAttempt) linksTo(nodes ...string) []engine.Pair {
	all := []string{t.plan.Node}
	for _, n := range t.readers {
		all = append(all, n.Name)
	}
	return t.Group(all...).Where(func(p engine.Pair, _ topology.Subscription) bool {
		return p.From != t.plan.Node && slices.Contains(nodes, p.To)
	}).Links
}

var errStopped = errors.New("one of the returned node's subscriptions has no running apply worker; its server log says why")

// await runs before rows are compared again. It waits until the node and the source have applied what the readers had committed.
//
// Rows of the tail that block the node's apply workers must be removed before any duplicate is resolved by timestamp. If the
// backlog still stays stopped, as after a migration, it may need a plan that is itself waiting for the rejoin. The rows are
// then restored without waiting for the backlog.
func (b *tailUndo) await(ctx context.Context) error {
	links, options := b.linksTo(b.plan.Node, b.source.Name), b.waitOptions(b.plan)
	options.CompareLater = true
	if !b.cleared {
		err := b.untilStopped(ctx, 0, func(ctx context.Context) error { return b.engine.Barrier(ctx, links) })
		if !errors.Is(err, errStopped) && !postgres.Is(err, engine.CodeHalted) {
			return err
		}
		if err := b.clear(ctx); err != nil {
			return err
		}
	}
	if !b.stuck {
		err := b.untilStopped(ctx, stoppedLimit, b.waiter.Barrier(options, links))
		b.stuck = errors.Is(err, errStopped) || linkheal.Undecided(err) || postgres.Is(err, engine.CodeHalted)
		if !b.stuck {
			return err
		}
		b.Log.Warn("an apply worker on the returned node stays stopped, so its rows are restored without waiting for it to catch up", "node", b.plan.Node, "error", err)
	}
	return b.engine.Barrier(ctx, b.linksTo(b.source.Name))
}

// untilStopped runs wait, and fails with errStopped if a link to the node has no apply worker and has made no
// progress for the time limit.
func (b *tailUndo) untilStopped(ctx context.Context, limit time.Duration, wait bykey.Barrier) error {
	watched, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	type position struct {
		provider string
		progress topology.LSN
	}
	reached, links := map[position]time.Time{}, b.linksTo(b.plan.Node)
	err := unblock.Meanwhile(watched, wait, func(ctx context.Context) {
		n, _ := b.Observe(ctx, b.plan.Node) // one that does not answer has no subscriptions
		for _, l := range links {
			sub, reads := n.From(l.From)
			at := position{l.From, sub.Progress}
			if reached[at].IsZero() {
				reached[at] = time.Now()
			}
			if reads && sub.Worker == topology.WorkerNone && time.Since(reached[at]) >= limit {
				stop(errStopped)
			}
		}
	})
	if err != nil && ctx.Err() == nil && watched.Err() != nil {
		return errStopped
	}
	return err
}

func (b *tailUndo) clear(ctx context.Context) error {
	peers, err := b.Peers(ctx, []string{b.plan.Node})
	defer step.ClosePeers(ctx, peers)
	if err != nil {
		return err
	}
	peers[0].Gate = b.restoringGate()
	err = b.log.Clear(ctx, b.last().Span, peers[0], func(table topology.TableName) bool {
		return slices.ContainsFunc(b.specs, func(s rowsync.Spec) bool { return s.Name == table && s.Problem == "" })
	})
	b.cleared = err == nil
	return postgres.Wrap(b.plan.Node, err)
}
