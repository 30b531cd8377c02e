package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/sql/keyset"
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
	// restartPause is the default wal_retrieve_retry_interval. An apply worker that has just failed does not restart sooner.
	restartPause = 5 * time.Second
	// HandOverLimit is the longest that a subscription is given to connect.
	HandOverLimit = connectLimit + restartPause
)

// relayed is the state of one link during one round of a relay. Only one step uses it at a time.
type relayed struct {
	planner.RelayedLink
	round *Round
	// laggard represents the subscriber, as it would in a recovery of the provider.
	laggard *gap.Laggard
	// sub is the subscription as it was when the lock was taken.
	sub topology.Subscription
	// reserved is the session that owns the temporary slot.
	reserved *pgconn.PgConn
	// Once the subscriber has applied up to carried, it has everything before the provider's LSN confirmed. The laggard's
	// touched keys end at carried. tables lists all tables that the round has written to.
	confirmed, carried topology.LSN
	tables             []topology.TableName
	// certain is set while the subscriber's progress is known not to include an aborted transaction.
	certain bool
	// awaits is set while a replay has to wait for the other nodes to catch up, and caughtUp once they have.
	awaits, caughtUp bool
	connected, ended bool
}

// recovery returns the plan to pass to the recovery steps that this link reuses.
func (l *relayed) recovery() planner.Plan {
	return planner.Plan{Node: l.Provider, Survivors: []string{l.Target}, Lanes: []planner.Lane{l.laggard.Lane}}
}

// lockRelay locks a link against other rounds and recoveries until the run ends, and reads its subscription.
func (r *Round) lockRelay(ctx context.Context, provider, subscriber string) (topology.Subscription, error) {
	if err := r.locks.Take(ctx, r.Nodes, subscriber, func(conn *pgconn.PgConn) error {
		got, err := conn.Exec(ctx, fmt.Sprintf("SELECT pg_catalog.pg_try_advisory_lock(%d)", topology.RelayLock(provider))).ReadAll()
		if err == nil && string(got[0].Rows[0][0]) != "t" {
			return codes.New("lock_held").Conflict().Errorf("replication from %s to %s is broken, and another agent "+
				"or command is already passing its changes through a third node", provider, subscriber)
		}
		return postgres.Wrap(subscriber, err)
	}); err != nil {
		return topology.Subscription{}, err
	}
	return r.unfenced(ctx, provider, subscriber)
}

// unfenced reads the subscription to a provider, and fails if a recovery or readmission of that provider has started.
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

// fence takes the link over from its subscription. The subscription may be enabled, if an earlier round was killed during
// handOver.
func (l *relayed) fence(ctx context.Context) (res executor.Result, err error) {
	l.sub, err = l.round.lockRelay(ctx, l.Provider, l.Target)
	if err != nil {
		return res, err
	}
	switch begins := l.Begin != ""; {
	case begins == l.sub.Relayed(), !begins && l.sub.Takeover.Via != l.Source, l.routeIsBack():
		return res, changed(l.Provider, l.Target)
	case !begins:
		l.From, l.laggard.From = l.sub.Takeover.From, l.sub.Takeover.From
	}
	if !l.Carry {
		return saying("subscription %s is recorded as relayed", l.sub.Name), nil
	}
	if err := l.servable(ctx); err != nil {
		return res, err
	}
	if l.Begin != "" {
		l.sub.Takeover, err = l.round.engine.TakeOverAs(ctx, l.Target, l.sub, topology.Takeover{Cause: l.Begin, Via: l.Source, From: l.From})
		if err != nil {
			return res, err
		}
		l.From, l.laggard.From = l.sub.Takeover.From, l.sub.Takeover.From
	}
	if l.Begin != "" || l.sub.Enabled || l.sub.Worker != topology.WorkerNone {
		err = l.stop(ctx)
	}
	return saying("subscription %s is disabled, and recorded as relayed starting at LSN %s", l.sub.Name, l.From), err
}

// routeIsBack reports whether a link that was to be relayed for lack of a network route has made progress since the plan was made.
func (l *relayed) routeIsBack() bool {
	n, _ := l.round.Observation().Node(l.Target)
	planned, _ := n.From(l.Provider)
	return l.Begin == topology.CauseNoRoute && l.sub.Progress > planned.Progress
}

// servable fails if the source (the node through which the link is relayed) does not receive everything that the subscriber
// needs, or if the slot to be renewed turns out to be usable.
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

// unfit returns the fault for a source whose WAL lacks changes that the subscriber needs.
func (l *relayed) unfit(why error) error {
	hint := "restore the network connection from " + l.Target + " to " + l.Provider + ": the subscription then catches up by itself"
	if l.Renew {
		hint = "recreate the slots and reconcile the rows: healer node readmit " + l.Target + " --dry-run"
	}
	return codes.New(string(planner.NoRelay)).On(l.Source).Remedy(hint).Wrap(why)
}

// stop disables the subscription. If its apply worker has applied anything since the LSN that is recorded on the server for the
// relay, stop commits an empty transaction at that progress as proof. A replay double-checks the last transaction before its
// start, and would not recognise every commit of an apply worker.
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

// reserve copies the source's slot on the provider; the source has everything before the slot's confirmed_flush_lsn. The copy is
// temporary, and gets the name of the subscription's slot only after the gap has been replayed. So the subscription can never
// resume and skip the gap.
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

// clone copies the recovery slot on the source. It keeps the clone from the last round if there is one, because only that retains
// the WAL which was replayed but not yet compared.
func (l *relayed) clone(ctx context.Context) (executor.Result, error) {
	slot, there, err := l.round.gaps.Clone(ctx, l.laggard)
	if err != nil || there && l.Begin == "" && slot.WALStatus != "lost" {
		return saying("copied slot %s is at %s", slot.Name, slot.Confirmed), err
	}
	return saying("slot %s copied to %s", l.Slot, l.Clone), l.round.engine.CloneSlot(ctx, l.Source, l.Slot, l.Clone)
}

func (l *relayed) advance(ctx context.Context) (executor.Result, error) {
	return l.round.gaps.Advance(ctx, l.recovery(), l.laggard)
}

// subscribe replays everything that the source has received so far. It first reads the LSN that the source has confirmed to the
// provider, so that the replay is certain to cover it.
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
	report, touched, err := l.carry(ctx, &l.round.first)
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

// carry replays what the source has flushed, starting where the last replay ended.
func (l *relayed) carry(ctx context.Context, common *cut) (apply.Report, *keyset.Touched, error) {
	_, theirs, err := l.round.Subscription(l.Source, l.Provider)
	if err != nil {
		return apply.Report{}, nil, err
	}
	end, err := common.limit(ctx, l)
	if err != nil {
		return apply.Report{}, nil, err
	}
	to, err := l.round.engine.Progress(ctx, l.Source, theirs.Origin, true)
	if err != nil {
		return apply.Report{}, nil, err
	}
	// While Healer applies changes on the source, its progress may include an aborted transaction.
	theirs, err = l.round.unfenced(ctx, l.Provider, l.Source)
	if err != nil || theirs.TakenOver() {
		return apply.Report{}, nil, cmp.Or(err, changed(l.Provider, l.Source))
	}
	if end < to {
		to = end
		l.confirmed = min(l.confirmed, end)
	}
	if l.Follows && to > l.laggard.From {
		if err := l.follow(ctx); err != nil {
			return apply.Report{}, nil, err
		}
	}
	return l.replay(ctx, to)
}

// follow waits until the source has received the subscriber's rows too. If one of them collides with a row to be relayed, that
// link stops, and link healing decides during the wait. The replay could not do that: it ignores foreign keys, and cannot ask an
// operator.
func (l *relayed) follow(ctx context.Context) error {
	if err := l.round.awaitLinks(ctx, []engine.Pair{{From: l.Target, To: l.Source}}); err == nil || linkheal.Undecided(err) {
		return err
	}
	via, err := l.round.Observe(ctx, l.Source)
	if back, _ := via.From(l.Target); err != nil || back.Worker != topology.WorkerNone { // it only lags
		return err
	}
	return codes.New(string(planner.NoRelay)).Transient().Errorf("replication from %s to %s is broken, and Healer "+
		"cannot pass its changes through %s instead, because the subscription of %[3]s to %[2]s has stopped: "+
		"repair that first (healer status shows the cause)", l.Provider, l.Target, l.Source)
}

func (l *relayed) replay(ctx context.Context, to topology.LSN) (report apply.Report, touched *keyset.Touched, err error) {
	l.certain = to <= l.laggard.From
	if l.certain {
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

// confirm advances the subscription's slot so that the provider can free WAL, or gives the subscription its new slot.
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

// handOver enables the subscription on trial, because only its own apply worker can find out whether there is a route. The
// worker starts at the progress that the relay has left, so nothing is applied twice.
func (l *relayed) handOver(ctx context.Context) (res executor.Result, err error) {
	if err := l.letGo(ctx); err != nil {
		return res, err
	}
	if err := l.round.engine.Enable(ctx, l.Target, l.sub.ID); err != nil {
		return res, err
	}
	// An extension's link has only lacked its slot, and its worker is never stopped on trial.
	if n, _ := l.round.Observation().Node(l.Target); n.Engine != "" {
		l.connected = true
		return saying("subscription %s is enabled", l.sub.Name), nil
	}
	limit := connectLimit
	if l.Begin != "" {
		limit += restartPause
	}
	l.connected, err = l.round.engine.Connects(ctx, l.Target, l.sub, limit)
	if err != nil || l.connected {
		return saying("subscription %s is enabled", l.sub.Name), err
	}
	return saying("subscription %s has not connected to %s within %s", l.sub.Name, l.Provider, limit), l.stop(ctx)
}

// letGo releases the replication origin for the subscription's apply worker, and checks that the provider was not barred
// meanwhile.
func (l *relayed) letGo(ctx context.Context) error {
	_ = l.laggard.Unlock(ctx) // the session is gone in any case
	_, err := l.round.unfenced(ctx, l.Provider, l.Target)
	return err
}
