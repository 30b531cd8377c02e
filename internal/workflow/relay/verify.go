package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/unique/unblock"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// relayWait limits each wait for the links that are not relayed, because a replay stands still meanwhile.
	relayWait = 10 * time.Second
	// relayReadings is how often a round reads a row that differs: enough to confirm that, repair it, and look again.
	relayReadings = 5
	// carryEvery is how often a round that waits for the subscriptions sees whether they need more.
	carryEvery = 100 * time.Millisecond
)

// others implements gap.Others for the replay of a relayed link. It removes no outdated rows for failing apply workers: all
// nodes are alive, so the wait resolves such rows as duplicates.
type others struct{ l *relayed }

// Settle implements gap.Others by waiting for the other links to catch up. A failure matters only before the gap is applied,
// when a conflict over a unique value depends on the wait. Afterwards only the comparison does, and that can be postponed.
func (m others) Settle(ctx context.Context) (topology.LSN, error) {
	l := m.l
	at, _ := l.laggard.Progress()
	applied := at >= l.laggard.To
	if applied && !l.awaits {
		return 0, nil
	}
	err := l.round.awaitOthers(ctx)
	if l.awaits {
		l.caughtUp = applied && err == nil
	}
	if err != nil && !applied {
		return 0, err
	}
	return l.round.engine.Flush(ctx, l.Source)
}

// Free implements gap.Others.
func (others) Free(context.Context, *keyset.Touched) {}

// Concede implements gap.Others.
func (others) Concede(context.Context, unblock.Concession) (bool, error) { return false, nil }

// awaitOthers waits for the links that are not relayed, while a replay stands still. An apply worker of a target may come
// to wait for transactions that are yet to be relayed. What it has applied until then is in the source's WAL, and what
// follows is later than the replay, so its link is then left out.
func (r *Round) awaitOthers(ctx context.Context) error {
	held := errors.New("an apply worker waits for the relay")
	watched, end := executor.UntilLost(ctx, carryEvery, func() error {
		if r.awaitsRelay(ctx) {
			return held
		}
		return nil
	})
	err := r.await(watched, r.relays)
	end()
	if err != nil && errors.Is(context.Cause(watched), held) {
		return r.await(ctx, r.reachesTarget)
	}
	return err
}

func (r *Round) relays(p engine.Pair) bool { return r.link(p.From, p.To) != nil }

func (r *Round) reachesTarget(p engine.Pair) bool {
	return slices.ContainsFunc(r.links, func(l *relayed) bool { return l.Target == p.To })
}

const waitingSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_stat_subscription JOIN pg_stat_activity USING (pid)
	WHERE application_name = ('healer: waiting for ' || $1::text)::name))`

// awaitsRelay reports whether an apply worker is seen to wait for one of the round's links.
func (r *Round) awaitsRelay(ctx context.Context) bool {
	return slices.ContainsFunc(r.links, func(l *relayed) (waits bool) {
		return r.Servers[l.Target].JSON(ctx, &waits, waitingSQL, l.Provider) == nil && waits
	})
}

// await waits for all links to catch up, except those for which skip is true.
func (r *Round) await(ctx context.Context, skip func(engine.Pair) bool) error {
	err := r.awaitLinks(ctx, slices.DeleteFunc(step.Mutual(r.Observation().Names()), skip))
	if err != nil && !linkheal.Undecided(err) {
		return codes.New(executor.CodeDeadline).Transient().
			Errorf("cannot forward the changes of a broken subscription through a third node yet, "+
				"because a working subscription lags (%v); agents try again by themselves", err)
	}
	return err
}

// awaitLinks waits for the given links. It postpones the comparison of any duplicates, because that would wait for the relayed
// links, which advance only when the round continues.
func (r *Round) awaitLinks(ctx context.Context, pairs []engine.Pair) error {
	return r.waiter.Barrier(wait.Options{Nodes: r.Observation().Names(), CompareLater: true, Limit: relayWait}, pairs)(ctx)
}

// barrier waits for the subscriptions, and then relays what they have delivered to the sources (the nodes through which links are
// relayed). It relays meanwhile too, because apply workers wait for the transactions on which theirs build. The next round
// compares the rows of all those transactions.
func (r *Round) barrier(ctx context.Context) error {
	waiting, stop := context.WithCancel(ctx)
	defer stop()
	delivered := make(chan error, 1)
	go func() {
		delivered <- r.await(waiting, func(p engine.Pair) bool { return r.relays(p) && !r.link(p.From, p.To).connected })
	}()
	for {
		select {
		case err := <-delivered:
			if err != nil {
				return err
			}
			return r.carryAll(ctx)
		case <-time.After(carryEvery):
		}
		if err := r.carryAll(ctx); err != nil {
			stop()
			<-delivered //nolint:errcheck // it has been cancelled
			return err
		}
	}
}

func (r *Round) carryAll(ctx context.Context) error {
	var g errgroup.Group
	var common cut
	for _, l := range r.links {
		if !l.connected {
			g.Go(func() error {
				_, touched, err := l.carry(ctx, &common)
				return errors.Join(err, touched.Close())
			})
		}
	}
	return g.Wait()
}

// verify compares the relayed rows on all nodes, because the subscriber may have skipped other nodes' changes to rows that it
// did not have yet. It does not fail, because changes must keep flowing; release deals with whatever was not compared.
func (r *Round) verify(ctx context.Context, _ planner.Plan, _ planner.Step) (executor.Result, error) {
	var touched []*keyset.Touched
	for _, l := range r.links {
		keys := l.laggard.Touched()
		if !l.certain || keys != nil && !l.caughtUp {
			return saying("NOT COMPARED: a replication link is not delivering changes"), nil
		}
		if keys != nil {
			touched = append(touched, keys)
		}
	}
	r.compared = len(touched) == 0
	if r.compared {
		return saying("no row was touched"), nil
	}
	found, err := r.compare(ctx, touched)
	res := saying("%d touched rows compared on %d nodes, %d differed, %d repaired", found.Rows, len(r.plan.Survivors), found.Report.Differing, found.Repaired)
	res.Conflicts = &found.Conflicts
	res.Figures = map[string]int64{executor.FigureCompared: found.Rows, executor.FigureRepaired: found.Repaired}
	// A row that keeps changing is harmless: it is either relayed again, or overwritten everywhere by a node that all others
	// receive from.
	f, is := errors.AsType[*topology.Fault](err)
	r.compared = err == nil || is && f.Code == "unsettled" && !found.Diverged()
	if !r.compared {
		r.stuck = topology.ClassOf(err) == topology.Permanent
		res.Evidence += "; NOT ALL EQUAL: " + err.Error()
	}
	return res, ctx.Err()
}

// compare leaves out the tables that are replicated only in part: their rows may differ on purpose.
func (r *Round) compare(ctx context.Context, touched []*keyset.Touched) (rowsync.Outcome, error) {
	g := r.Group(r.plan.Survivors...).WithLinks(step.Mutual(r.plan.Survivors))
	res, err := rowsync.Run(ctx, g, rowsync.Touched(touched...), rowsync.Mode{
		Permit: r.Repair, Conflicts: r.Conflicts, LockTimeout: relayWait, Options: rowsync.Options{Repair: true, Rounds: relayReadings, Barrier: r.barrier},
	})
	if err == nil {
		err = cmp.Or(step.StillCopying(res), res.Err())
	}
	return res, postgres.Wrap("", err)
}

// release advances the relay's mark (its record on the subscriber's server) past the transactions whose rows have been compared,
// or recorded for a later comparison. When the relay ends, the mark is removed last, because it tells any agent what is left to
// do.
func (l *relayed) release(ctx context.Context) (res executor.Result, err error) {
	r, ends := l.round, l.End || l.connected
	if ends && !l.certain {
		if err := l.ascertain(ctx); err != nil {
			return res, err
		}
	}
	from, note := l.carried, ""
	switch {
	case r.compared && (!ends || l.laggard.From == l.carried):
	case ends || l.Owe || r.stuck:
		note, err = l.markForComparison(ctx)
		if err != nil {
			return res, err
		}
		from = l.laggard.From
	default:
		return saying("the rows will be compared after the next batch of relayed transactions"), nil
	}
	if from > l.From {
		err = r.engine.MoveRelay(ctx, l.Target, l.sub, from)
	}
	if err != nil || !ends {
		return saying("the next batch of relayed transactions begins at LSN %s%s", from, note), err
	}
	return saying("subscription %s is enabled, and no longer recorded as relayed%s", l.sub.Name, note), l.end(ctx)
}

func (l *relayed) end(ctx context.Context) error {
	if l.Clone != "" {
		if err := l.round.engine.DropSlot(ctx, l.Source, l.Clone); err != nil {
			return err
		}
	}
	if err := l.letGo(ctx); err != nil {
		return err
	}
	err := l.round.engine.HandBack(ctx, l.Target, l.sub)
	l.ended = err == nil
	return err
}

// markForComparison records a pending comparison of the tables that the round has written to. Agents compare them once no link is
// relayed.
func (l *relayed) markForComparison(ctx context.Context) (note string, err error) {
	slices.SortFunc(l.tables, topology.TableName.Compare)
	l.tables = slices.Compact(l.tables)
	for _, t := range l.tables {
		if err := l.round.engine.OweRows(ctx, l.Source, l.Target, l.Target, mark.Rows{Table: t}); err != nil {
			return "", err
		}
		note = fmt.Sprintf("; still to be compared: %v", l.tables)
	}
	return note, nil
}

// ascertain makes sure that the subscriber really has the transaction at its replication progress. PostgreSQL advances the
// progress even if a session ends right before COMMIT, and the subscription would then skip that transaction. The source's WAL
// shows whether it was applied, and which tables were written. Without that WAL the subscriber itself must supply proof, and all
// tables are compared later.
func (l *relayed) ascertain(ctx context.Context) error {
	at, err := l.round.engine.Progress(ctx, l.Target, l.sub.Origin, true)
	if err != nil || at <= l.laggard.From {
		return err
	}
	if l.Carry || !l.sub.Enabled { // else it was certain when it was enabled
		if l.Clone != "" {
			if _, touched, err := l.replay(ctx, at); err == nil {
				return touched.Close()
			}
		}
		if err := l.prove(ctx); err != nil {
			return err
		}
	}
	return l.round.engine.Owe(ctx, l.Target, l.Provider, l.Provider)
}

func (l *relayed) prove(ctx context.Context) error {
	session, err := l.round.gaps.Acquire(ctx, l.recovery(), l.laggard)
	if err != nil {
		return err
	}
	// No transaction has that time, so only the empty one at the end of a complete replay counts.
	proven, err := session.Committed(ctx, -1, 1)
	if err == nil && !proven {
		proven, err = session.Proven(ctx)
	}
	if err != nil || proven {
		return postgres.Wrap(l.Target, err)
	}
	return codes.New("progress_unproven").On(l.Target).
		Remedyf("start that third node, %s, whose WAL has the transaction; if it is gone for good, "+
			"compare and repair this node's rows: healer node readmit %s --force --dry-run", l.Source, l.Target).
		Errorf("an agent was interrupted while passing the changes of %s to this node through a third node, and "+
			"Healer cannot tell whether the transaction at LSN %s was committed here", l.Provider, session.Progress())
}
