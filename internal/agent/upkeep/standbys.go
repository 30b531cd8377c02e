package upkeep

import (
	"context"
	"log/slog"
	"sync"

	"healer/postgres"
	"healer/postgres/standby"
	"healer/topology"
)

// FollowStandbys maintains the node's slots on its physical standbys. Until ctx ends, it runs a standby.Follower for
// each server in the node's dsn, if the dsn lists several.
func FollowStandbys(ctx context.Context, own *postgres.Server, dsn string, peers []string, log *slog.Logger) {
	var following sync.WaitGroup
	defer following.Wait()
	members, err := postgres.OpenMembers(own.Name(), dsn)
	if err != nil {
		log.Warn("cannot maintain replication slots on the node's standbys", "error", err)
	}
	var slots []string
	for _, peer := range peers {
		slots = append(slots, topology.RecoverySlotName(own.Database(), own.Name(), peer))
	}
	for _, m := range members {
		f := standby.Follower{
			Node: own, Member: m, Recovery: slots, History: topology.HistorySlotName(own.Database(), own.Name()),
			Log: log.With("component", "keeper", "server", m.Endpoint().String()),
		}
		following.Go(func() {
			defer m.Close()
			f.Run(ctx)
		})
	}
}
