package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/keyset"
	"healer/internal/workflow/gap"
	"healer/internal/workflow/linkheal"
	"healer/internal/workflow/step"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

const (
	// connectLimit is how long a subscription gets to reach its provider. Nothing is relayed meanwhile.
	connectLimit = 4 * time.Second
	// restartPause is the default of wal_retrieve_retry_interval: a worker that has just failed starts no sooner.
	restartPause = 5 * time.Second
	// HandOverLimit is how long a subscription may be tried.
	HandOverLimit = connectLimit + restartPause
)

// relayed is what a round keeps for one link. Only one step at a time uses it.
type relayed struct {
	planner.RelayedLink
	round *Round
	// laggard is the subscriber, as in a recovery of the provider.
	laggard *gap.Laggard
	// sub is the subscription as it was when the lock was taken.
	sub topology.Subscription
	// reserved is the session that has the temporary slot.
	reserved *pgconn.PgConn
	// confirmed is a position of the provider's log before which the subscriber has everything, once it has applied
	// up to carried. The laggard's touched keys end there; tables are all that the round has written to.
	confirmed, carried topology.LSN
	tables             []topology.TableName
	// certain is set while the subscriber's progress is known not to cover a transaction that was aborted.
	certain bool
	// awaits is set while a replay is to wait for the other nodes, caughtUp once it has.
	awaits, caughtUp bool
	connected, ended bool
}

// recovery is the plan that the steps of a recovery get for this link.
func (l *relayed) recovery() planner.Plan {
	return planner.Plan{Node: l.Provider, Survivors: []string{l.Target}, Lanes: []planner.Lane{l.laggard.Lane}}
}

// lockRelay keeps other rounds and recoveries away from a link until the run ends, and reads its subscription.
func (r *Round) lockRelay(ctx context.Context, provider, subscriber string) (topology.Subscription, error) {
	if err := r.locks.Take(ctx, r.Nodes, subscriber, func(conn *pgconn.PgConn) error {
		got, err := conn.Exec(ctx, fmt.Sprintf("SELECT pg_catalog.pg_try_advisory_lock(%d)", topology.RelayLock(provider))).ReadAll()
		if err == nil && string(got[0].Rows[0][0]) != "t" {
			return topology.Faultf(topology.Conflict, "lock_held", "another agent or command is relaying link %s -> %s", provider, subscriber)
		}
		return postgres.Wrap(subscriber, err)
	}); err != nil {
		return topology.Subscription{}, err
	}
	return r.unfenced(ctx, provider, subscriber)
}

// unfenced reads a subscription to a provider that no recovery or readmission has begun with.
func (r *Round) unfenced(ctx context.Context, provider, subscriber string) (topology.Subscription, error) {
	n, err := r.Observe(ctx, subscriber)
	if err != nil {
		return topology.Subscription{}, err
	}
	if (planner.World{Observation: topology.Observation{Nodes: []topology.NodeState{n}}}).Fenced(provider) {
		return topology.Subscription{}, changed(provider, subscriber)
	}
	return step.SubscriptionTo(n, provider)
}

// fence takes over from the subscription. It is found enabled if an earlier round was killed while it tried.
func (l *relayed) fence(ctx context.Context) (res executor.Result, err error) {
	if l.sub, err = l.round.lockRelay(ctx, l.Provider, l.Target); err != nil {
		return res, err
	}
	switch begins := l.Begin != ""; {
	case begins == l.sub.Relayed(), !begins && l.sub.Takeover.Via != l.Source, l.routeIsBack():
		return res, changed(l.Provider, l.Target)
	case !begins:
		l.From, l.laggard.From = l.sub.Takeover.From, l.sub.Takeover.From
	}
	if !l.Carry {
		return saying("subscription %s is marked as relayed", l.sub.Name), nil
	}
	if err := l.servable(ctx); err != nil {
		return res, err
	}
	if l.Begin != "" {
		if l.sub.Takeover, err = l.round.engine.TakeOverAs(ctx, l.Target, l.sub, topology.Takeover{Cause: l.Begin, Via: l.Source, From: l.From}); err != nil {
			return res, err
		}
		l.From, l.laggard.From = l.sub.Takeover.From, l.sub.Takeover.From
	}
	if l.Begin != "" || l.sub.Enabled || l.sub.Worker != topology.WorkerNone {
		err = l.stop(ctx)
	}
	return saying("subscription %s is disabled, and marked as relayed from %s on", l.sub.Name, l.From), err
}

// routeIsBack reports whether a link that was to be relayed for lack of a route has delivered since that was planned.
func (l *relayed) routeIsBack() bool {
	n, _ := l.round.Observation().Node(l.Target)
	planned, _ := n.From(l.Provider)
	return l.Begin == topology.CauseNoRoute && l.sub.Progress > planned.Progress
}

// servable refuses a third node that does not get everything, and the renewal of a slot that is there after all.
func (l *relayed) servable(ctx context.Context) error {
	why, err := l.round.engine.WhyNoRelay(ctx, l.Provider, l.Target, l.Source)
	if why != "" {
		return l.unfit(errors.New(why))
	}
	if err != nil || !l.Renew {
		return err
	}
	_, usable, err := l.round.slotOf(ctx, l.sub)
	if usable {
		return changed(l.Provider, l.Target)
	}
	return err
}

// unfit is the fault of a third node whose log lacks something.
func (l *relayed) unfit(why error) error {
	hint := "restore the route from " + l.Target + " to " + l.Provider + ": the subscription then catches up by itself"
	if l.Renew {
		hint = "make new slots and merge the rows: healer node readmit " + l.Target + " --dry-run"
	}
	return &topology.Fault{Class: topology.Permanent, Code: string(planner.NoRelay), Node: l.Source, Hint: hint, Err: why}
}

// stop disables the subscription. If its worker has applied something since the mark, an empty transaction vouches
// for that: a replay doubts the last transaction of a gap, and would not recognize every commit of a worker.
func (l *relayed) stop(ctx context.Context) error {
	if err := l.round.engine.Disable(ctx, l.Target, l.sub.ID); err != nil {
		return err
	}
	session, err := l.round.gaps.Acquire(ctx, l.recovery(), l.laggard)
	if err != nil || session.Progress() <= max(l.From, l.carried) {
		return err
	}
	return postgres.Wrap(l.Target, session.Reach(ctx, session.Progress()))
}

// reserve copies the third node's slot on the provider: that node has everything before it. The copy is temporary,
// and gets the subscription's name only when the gap is carried. So nobody can ever read on behind the gap.
func (l *relayed) reserve(ctx context.Context) (executor.Result, error) {
	_, theirs, err := l.round.Subscription(l.Source, l.Provider)
	if err == nil {
		l.reserved, err = l.round.Session(ctx, l.Provider)
	}
	if err != nil {
		return executor.Result{}, err
	}
	return saying("slot %s copied", theirs.Slot), l.copySlot(ctx, theirs.Slot, l.reservation(), true)
}

func (l *relayed) reservation() string { return fmt.Sprintf("healer_renew_%d", l.reserved.PID()) }

func (l *relayed) copySlot(ctx context.Context, from, to string, temporary bool) error {
	sql := fmt.Sprintf("SELECT pg_catalog.pg_copy_logical_replication_slot(%s, %s, %t)", postgres.Literal(from), postgres.Literal(to), temporary)
	return postgres.Wrap(l.Provider, l.reserved.Exec(ctx, sql).Close())
}

// clone keeps the clone of the last round: only that has what was carried and not compared yet.
func (l *relayed) clone(ctx context.Context) (executor.Result, error) {
	slot, there, err := l.round.gaps.Clone(ctx, l.laggard)
	if err != nil || there && l.Begin == "" && slot.WALStatus != "lost" {
		return saying("clone %s at %s", slot.Name, slot.Confirmed), err
	}
	return saying("%s copied to %s", l.Slot, l.Clone), l.round.engine.CloneSlot(ctx, l.Source, l.Slot, l.Clone)
}

func (l *relayed) advance(ctx context.Context) (executor.Result, error) {
	return l.round.gaps.Advance(ctx, l.recovery(), l.laggard)
}

// subscribe carries all that the third node has by now. It reads first what that has confirmed to the provider, so
// that its progress covers this.
func (l *relayed) subscribe(ctx context.Context) (executor.Result, error) {
	_, theirs, err := l.round.Subscription(l.Source, l.Provider)
	if err != nil {
		return executor.Result{}, err
	}
	if l.Confirm {
		slot, _, err := l.round.slotOf(ctx, theirs)
		if err != nil {
			return executor.Result{}, err
		}
		l.confirmed = slot.Confirmed
	}
	l.awaits = len(l.round.plan.Survivors) > 0
	report, touched, err := l.carry(ctx)
	l.awaits, l.carried = false, l.laggard.From
	res := saying("%d transactions of %s applied on %s, %d row changes, %d conflicts, up to %s",
		report.Applied, l.Provider, l.Target, report.Rows, report.Conflicts.Total(), l.carried)
	res.Conflicts = &report.Conflicts
	res.Figures = map[string]int64{executor.FigureTransactions: report.Applied, executor.FigureConflicts: report.Conflicts.Total()}
	if err != nil {
		return res, err
	}
	return res, l.laggard.SetTouched(touched)
}

// carry replays what the third node has on disk, from where the last replay has ended.
func (l *relayed) carry(ctx context.Context) (apply.Report, *keyset.Touched, error) {
	_, theirs, err := l.round.Subscription(l.Source, l.Provider)
	if err != nil {
		return apply.Report{}, nil, err
	}
	to, err := l.round.engine.Progress(ctx, l.Source, theirs.Origin, true)
	if err != nil {
		return apply.Report{}, nil, err
	}
	// While Healer applies there, the progress may cover a transaction that was aborted.
	if theirs, err = l.round.unfenced(ctx, l.Provider, l.Source); err != nil || theirs.TakenOver() {
		return apply.Report{}, nil, cmp.Or(err, changed(l.Provider, l.Source))
	}
	if l.Follows && to > l.laggard.From {
		if err := l.follow(ctx); err != nil {
			return apply.Report{}, nil, err
		}
	}
	return l.replay(ctx, to)
}

// follow waits until the third node has the subscriber's rows too. If one of them collides with what is to be
// carried, that link stops, and the wait decides: a replay does not look at references, and cannot ask a person.
func (l *relayed) follow(ctx context.Context) error {
	if err := l.round.awaitLinks(ctx, []engine.Pair{{From: l.Target, To: l.Source}}); err == nil || linkheal.Undecided(err) {
		return err
	}
	via, err := l.round.Observe(ctx, l.Source)
	if back, _ := via.From(l.Target); err != nil || back.Worker != topology.WorkerNone { // it only lags
		return err
	}
	return topology.Faultf(topology.Transient, string(planner.NoRelay), "link %s -> %s has stopped, and has to be healed first", l.Target, l.Source)
}

func (l *relayed) replay(ctx context.Context, to topology.LSN) (report apply.Report, touched *keyset.Touched, err error) {
	if l.certain = to <= l.laggard.From; l.certain {
		return report, nil, nil
	}
	l.laggard.To = to
	session, err := l.round.gaps.Acquire(ctx, l.recovery(), l.laggard)
	if err == nil {
		session.RecordsAll = true
		err = postgres.Wrap(l.Target, session.Forget(ctx))
	}
	if err == nil {
		report, touched, err = l.round.gaps.Replay(ctx, l.recovery(), l.laggard, session, others{l})
	}
	if err != nil {
		l.laggard.Broken(context.WithoutCancel(ctx))
		if f, is := errors.AsType[*topology.Fault](err); is && f.Code == replay.MissingTransactions {
			err = l.unfit(f.Err)
		}
		return report, nil, err
	}
	l.certain, l.laggard.From, l.tables = true, to, append(l.tables, touched.Names()...)
	return report, touched, nil
}

// confirm frees the provider's WAL, or gives the subscription its new slot.
func (l *relayed) confirm(ctx context.Context) (executor.Result, error) {
	// What the subscription's own worker has applied may not be on disk yet.
	if _, err := l.round.engine.Progress(ctx, l.Target, l.sub.Origin, true); err != nil {
		return executor.Result{}, err
	}
	if l.Renew {
		if err := l.round.engine.DropMeshSlot(ctx, l.Provider, l.sub.Slot); err != nil {
			return executor.Result{}, err
		}
		if err := l.copySlot(ctx, l.reservation(), l.sub.Slot, false); err != nil {
			return executor.Result{}, err
		}
	}
	moved, err := l.round.engine.ConfirmRelayed(ctx, l.sub, l.confirmed)
	if !moved {
		return saying("a walsender still holds slot %s", l.sub.Slot), err
	}
	if l.Try {
		err = l.round.engine.MatchFailover(ctx, l.Target, l.sub)
	}
	return saying("slot %s on %s is at %s or later", l.sub.Slot, l.Provider, l.confirmed), err
}

// handOver lets the subscription try: only its own worker can tell whether there is a route. It begins at the
// progress that the relay has left, so nothing comes twice.
func (l *relayed) handOver(ctx context.Context) (res executor.Result, err error) {
	if err := l.letGo(ctx); err != nil {
		return res, err
	}
	if err := l.round.engine.Enable(ctx, l.Target, l.sub.ID); err != nil {
		return res, err
	}
	limit := connectLimit
	if l.Begin != "" {
		limit += restartPause
	}
	if l.connected, err = l.round.engine.Connects(ctx, l.Target, l.sub, limit); err != nil || l.connected {
		return saying("subscription %s is enabled", l.sub.Name), err
	}
	return saying("subscription %s has not reached %s within %s", l.sub.Name, l.Provider, limit), l.stop(ctx)
}

// letGo frees the origin for the subscription's worker, and makes sure that the provider was not barred meanwhile.
func (l *relayed) letGo(ctx context.Context) error {
	_ = l.laggard.Unlock(ctx) // the session is gone in any case
	_, err := l.round.unfenced(ctx, l.Provider, l.Target)
	return err
}
