package agent

import (
	"context"
	"slices"

	"healer/events"
	"healer/internal/agent/upkeep"
	"healer/internal/data/migration/tablelock"
	"healer/keeper"
	"healer/planner"
)

// startWork starts the keeper, the periodic jobs, and the loops that wait for events or set their own pace.
func (a *agent) startWork(ctx context.Context) error {
	w := a.working.Load()
	if err := a.startKeeper(ctx, w); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	w.onClose("loops", func(context.Context) error {
		cancel()
		w.background.Wait()
		return nil
	})
	w.runner.Start(ctx, &w.background, a.jobs(w))
	w.background.Go(func() { w.observer.Run(ctx, w.scheduler.Pass) })
	w.background.Go(func() { w.observer.WatchVerdicts(ctx, w.wakeKeeper) })
	w.background.Go(func() { w.scheduler.Relay(ctx, a.view.Newer) })
	w.background.Go(func() { w.controller.ApplyOrders(ctx) })
	w.background.Go(func() { w.hooks.Notify(ctx, w.status.WithOthers(a.Others)) })
	w.background.Go(func() { a.follow(ctx, w) })
	if a.Witness {
		return nil
	}
	w.auditor.Start(ctx, &w.background)
	w.background.Go(func() { w.schemaSync.Run(ctx, a.view.Newer) })
	if a.Config.Schema.Triggers && !a.oneWriter() {
		w.background.Go(func() { w.recorders.Run(ctx) })
		w.background.Go(func() { a.serveLocks(ctx, w) })
	}
	if own, _ := a.Config.Node(a.Node); a.keepsSlots() {
		w.background.Go(func() { upkeep.FollowStandbys(ctx, a.servers[a.Node], own.DSN, a.peers(), a.Log) })
	}
	return nil
}

func (a *agent) startKeeper(ctx context.Context, w *work) (err error) {
	if !a.keepsSlots() {
		return nil
	}
	store := &upkeep.KeeperStore{
		Node: a.Node, Peers: a.peers(), Engine: a.engine, Servers: a.servers, Ends: a.memory.Ends, Disk: w.disk,
		View: a.view, Snapshot: w.observer.Snapshot, Unverified: w.auditor.Unverified, Held: a.heldSlot(),
	}
	w.keeper, err = keeper.New(keeper.Options{
		Node: a.Node, Peers: a.peers(), Store: store, Needed: store.Needed,
		Interval: a.Config.Keeper.Interval, Limits: keeper.Limits{WarnBytes: a.Config.Slots.WarnBytes},
		Trail: store, Window: keeper.Window(a.Config.History),
		OnEvent: a.reporter.Slot, Log: a.Log.With("component", "keeper"),
	})
	if err != nil {
		return err
	}
	w.keeper.Start(ctx)
	w.onClose("keeper", func(context.Context) error { w.keeper.Stop(); return nil })
	return nil
}

func (w *work) wakeKeeper() {
	if w.keeper != nil {
		w.keeper.Wake()
	}
}

// serveLocks locks tables on the other nodes for the migrations of any node. It does so even during a pause, because it
// changes nothing, and acts only when a client asks.
func (a *agent) serveLocks(ctx context.Context, w *work) {
	tablelock.Service{
		Self: a.Node, Servers: a.servers, Observation: a.view.Observation, Maintenance: w.orders.Maintained, Log: a.Log,
		Serves: func(node string) bool {
			return w.orders.Policy().Mode != planner.ModeObserve && !slices.Contains(w.observer.Lost(), node)
		},
		Mixed: func() bool { return a.member.View().SomeOutdated },
		Woken: w.recorders.Wake,
	}.Run(ctx)
}

// follow passes the events of all agents to the work, beginning at the start of the event stream.
func (a *agent) follow(ctx context.Context, w *work) {
	stop, err := a.bus.Subscribe(ctx, events.Filter{Kinds: ">", From: events.FromStart()}, func(e events.Event) {
		w.history.Follow(e)
		w.auditor.Follow(e)
		w.findings.Follow(e)
		w.table.Follow(e, a.Node)
	})
	if err != nil {
		a.Log.Warn("cannot subscribe to the event stream, so this agent will not show recoveries that other agents run",
			"error", err)
		return
	}
	<-ctx.Done()
	stop()
}
