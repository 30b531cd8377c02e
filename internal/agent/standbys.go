package agent

import (
	"context"

	"healer/postgres"
	"healer/postgres/standby"
	"healer/topology"
)

// followStandbys maintains the node's slots on its physical standbys. It starts a standby.Follower for each server in the
// node's dsn, if the dsn lists several.
func (l *localNode) followStandbys(ctx context.Context) {
	n, _ := l.cfg.Node(l.node)
	members, err := postgres.OpenMembers(l.node, n.DSN)
	if err != nil {
		l.log.Warn("cannot maintain replication slots on the node's standbys", "error", err)
	}
	own := l.servers[l.node]
	var slots []string
	for _, peer := range l.peers() {
		slots = append(slots, topology.RecoverySlotName(own.Database(), l.node, peer))
	}
	for _, m := range members {
		f := standby.Follower{
			Node: own, Member: m, Recovery: slots, History: topology.HistorySlotName(own.Database(), l.node),
			Log: l.log.With("component", "keeper", "server", m.Endpoint().String()),
		}
		l.background.Go(func() {
			defer m.Close()
			f.Run(ctx)
		})
	}
}
