package rejoin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/carry/tail"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/server/schema"
	"healer/internal/data/unique/unblock"
	"healer/internal/mesh"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// mostPasses is how often one run compares the rows of a tail.
	mostPasses = 4
	// mostMarked is about as many rows of a table as marks can name.
	mostMarked = 2000
	// stoppedLimit is how long the node's apply workers may stay stopped, although no row of the tail is in their way.
	stoppedLimit = 20 * time.Second
)

// takingBack gives the deposed node the source's version of each row that is left out.
type takingBack struct {
	*settling
	gate  repairs.Restoring
	specs []rowsync.Spec
	// cleared is set once the rows are removed that may stop the node's apply workers, stuck if these stay stopped all the same.
	cleared, stuck bool
}

// takeBack returns when the node has nothing of the transactions that are left out.
func (t *settling) takeBack(ctx context.Context) error {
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
	b := &takingBack{settling: t, gate: repairs.Restoring{Repair: t.Repair}}
	for _, s := range rowsync.Specs(tables) {
		if set := rows[s.Name]; set != nil && !mesh.OmitsRows(s.Omits) { // else its rows may differ on purpose
			s.KeyColumns, s.Keys, s.Omits = set.KeyColumns, set.Keys, nil
			b.specs = append(b.specs, s)
		}
	}
	return b.restore(ctx, g)
}

// leftOutRows returns the rows to restore, once no migration stands in the way.
func (t *settling) leftOutRows(ctx context.Context) (map[topology.TableName]*bykey.RowSet, error) {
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

// markOthers has the rows compared with each node that is not known to be fenced off: its apply worker may get the tail.
func (t *settling) markOthers(ctx context.Context, rows map[topology.TableName]*bykey.RowSet) error {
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

// markOf names rows, or their table if marks could not name so many.
func markOf(set *bykey.RowSet) mark.Rows {
	rows := mark.Rows{Table: set.Table}
	if len(set.Keys) <= mostMarked {
		rows.Columns = set.KeyColumns
		for _, key := range set.Keys {
			rows.Keys = append(rows.Keys, key)
		}
	}
	return rows
}

// restore compares until a pass has found all rows equal or made them so, and nothing else has changed them meanwhile.
func (b *takingBack) restore(ctx context.Context, g *mesh.Group) (err error) {
	if len(b.specs) == 0 {
		return nil
	}
	if b.Terms.ByColumn {
		if err := b.clear(ctx); err != nil {
			return err
		}
	}
	if err := b.await(ctx); err != nil {
		return err
	}
	for range mostPasses {
		cleared, busy := b.cleared, map[topology.TableName]*bykey.RowSet{}
		found, failed := rowsync.Run(ctx, g, rowsync.Tables(b.specs...), b.mode(busy))
		if b.restored += found.Repaired; failed != nil {
			return postgres.Wrap(b.plan.Node, failed)
		}
		if err := b.supply(ctx, busy); err != nil {
			return err
		}
		found.Unsettled = rowsync.Found{} // the source's next write replaces such a row
		if err = found.Err(); err == nil && len(busy) == 0 && cleared == b.cleared {
			return nil
		}
	}
	if err == nil {
		err = topology.Faultf(topology.Transient, "unsettled", "rows that %s lacks are written faster than they can be restored", b.plan.Node)
	}
	return fmt.Errorf("take back what %s had not sent: %w", b.plan.Node, err)
}

// mode notes in busy the rows that the node lacks, and that are written too often to be compared.
func (b *takingBack) mode(busy map[topology.TableName]*bykey.RowSet) rowsync.Mode {
	return rowsync.Mode{Permit: b.gate, Options: rowsync.Options{
		Cluster: b.plan.Cluster, Repair: true, Source: b.source.Name, Copies: true, Barrier: b.await,
		Guard: func(ctx context.Context) error { return b.checkCompared(ctx, []string{b.plan.Node, b.source.Name}) },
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
	}}
}

func (b *takingBack) supply(ctx context.Context, busy map[topology.TableName]*bykey.RowSet) error {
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
func (t *settling) linksTo(nodes ...string) []engine.Pair {
	all := []string{t.plan.Node}
	for _, n := range t.readers {
		all = append(all, n.Name)
	}
	return t.Group(all...).Where(func(p engine.Pair, _ topology.Subscription) bool {
		return p.From != t.plan.Node && slices.Contains(nodes, p.To)
	}).Links
}

var errStopped = errors.New("an apply worker has stopped")

// await is the barrier: the node and the source have applied what the readers had committed.
//
// Rows of the tail that stop the node's workers have to go before anything decides a duplicate by its timestamps. A backlog
// that stays stopped may need a plan that waits for the rejoin, as after a migration. Then the rows are restored ahead of it.
func (b *takingBack) await(ctx context.Context) error {
	links, options := b.linksTo(b.plan.Node, b.source.Name), b.waitOptions(b.plan)
	if options.CompareLater = true; !b.cleared {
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
		if b.stuck = errors.Is(err, errStopped) || linkheal.Undecided(err) || postgres.Is(err, engine.CodeHalted); !b.stuck {
			return err
		}
		b.Log.Warn("rows are restored ahead of a backlog that stays stopped", "node", b.plan.Node, "error", err)
	}
	return b.engine.Barrier(ctx, b.linksTo(b.source.Name))
}

// untilStopped waits, and fails with errStopped if a link to the node has no worker and has not moved for so long.
func (b *takingBack) untilStopped(ctx context.Context, limit time.Duration, wait bykey.Barrier) error {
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

func (b *takingBack) clear(ctx context.Context) error {
	peers, err := b.Peers(ctx, []string{b.plan.Node})
	defer step.ClosePeers(ctx, peers)
	if err != nil {
		return err
	}
	peers[0].Gate = b.gate
	err = b.log.Clear(ctx, b.last().Span, peers[0], func(table topology.TableName) bool {
		return slices.ContainsFunc(b.specs, func(s rowsync.Spec) bool { return s.Name == table && s.Problem == "" })
	})
	b.cleared = err == nil
	return postgres.Wrap(b.plan.Node, err)
}
