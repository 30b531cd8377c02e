package agent

import (
	"context"

	"healer/config"
	"healer/keeper"
	"healer/topology"
)

// localNode maintains the replication slots and publications of the agent's own node.
type localNode struct {
	*env
	observer *observer
	reporter *reporter
	// keeper is nil in mode observe and on a witness.
	keeper *keeper.Keeper
}

// startKeeper starts the keeper of this node's recovery slots. It does nothing in mode observe, where Healer creates nothing on
// any server, or on a witness, which has no server.
func (l *localNode) startKeeper(ctx context.Context, unverified func() topology.LSN) (err error) {
	if l.cfg.Mode == config.ModeObserve || l.witness {
		return nil
	}
	peers := l.peers()
	store := keeperStore{
		engine: l.engine, node: l.node, peers: peers, view: l.observer.view, ends: l.observer.memory.ends,
		last: new(nodeReading), unverified: unverified, held: l.heldSlot(), world: l.observer.last, disk: &l.observer.disk,
	}
	l.keeper, err = keeper.New(keeper.Options{
		Node: l.node, Peers: peers, Store: store, Needed: store.needed,
		Interval: l.cfg.Keeper.Interval, Limits: keeper.Limits{WarnBytes: l.cfg.Slots.WarnBytes},
		Trail: historySlotStore{l.engine, l.servers, l.node, l.observer.view, l.observer.table, &l.observer.disk}, Window: keeper.Window(l.cfg.History),
		OnEvent: l.reporter.slotEvent, Log: l.log.With("component", "keeper"),
	})
	if err != nil {
		return err
	}
	l.keeper.Start(ctx)
	return nil
}

// safePoint returns keeper.Newest: how far a slot on the source can be advanced without passing a transaction of the origin
// after from. The keeper knows this only if the source is the agent's own node.
func (l *localNode) safePoint(source, origin string, from topology.LSN) (topology.LSN, bool) {
	if source != l.node || l.keeper == nil {
		return 0, false
	}
	return l.keeper.Newest(origin, from)
}

// wakeKeeper makes the keeper check the slots immediately.
func (l *localNode) wakeKeeper() {
	if l.keeper != nil {
		l.keeper.Wake()
	}
}

func (l *localNode) stopKeeper(context.Context) error {
	if l.keeper != nil {
		l.keeper.Stop()
	}
	return nil
}

// start starts the loops that run in addition to the keeper.
func (l *localNode) start(ctx context.Context) {
	l.background.Go(func() { l.keepPublications(ctx) })
	if l.keeper != nil {
		l.background.Go(func() { l.keepUpgradable(ctx) })
		l.followStandbys(ctx)
	}
}
