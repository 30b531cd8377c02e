package agent

import (
	"context"

	"healer/postgres"
	"healer/postgres/standby"
	"healer/topology"
)

// followStandbys starts a follower for each server in the node's dsn, if it has several.
func (a *Agent) followStandbys(ctx context.Context) {
	n, _ := a.cfg.Node(a.node)
	members, err := postgres.OpenMembers(a.node, n.DSN)
	if err != nil {
		a.log.Warn("no slots are held on the standbys", "error", err)
	}
	own := a.servers[a.node]
	var slots []string
	for _, peer := range a.peers() {
		slots = append(slots, topology.RecoverySlotName(own.Database(), a.node, peer))
	}
	for _, m := range members {
		f := standby.Follower{
			Node: own, Member: m, Recovery: slots, History: topology.HistorySlotName(own.Database(), a.node),
			Log: a.log.With("component", "keeper", "server", m.Endpoint().String()),
		}
		a.loops.Go(func() {
			defer m.Close()
			f.Run(ctx)
		})
	}
}
