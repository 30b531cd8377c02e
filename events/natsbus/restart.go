package natsbus

import (
	"context"
	"strings"
	"time"

	"healer/internal/concurrent/beat"
	"healer/internal/file/disk"
)

// restartPause is the time between two attempts to bring JetStream back.
const restartPause = 3 * time.Second

// givesUp reports whether an error in the server's log means that JetStream, a stream or a consumer has
// stopped for good, as each does at its first failed write. The server has no callback for that.
func givesUp(line string) bool {
	line = strings.ToLower(line)
	return strings.Contains(line, "critical write error") || strings.Contains(line, "will be disabled")
}

// supervise replaces a server whose JetStream has given up, keeps its voters current, and stops the last one when ctx ends.
func (s *Server) supervise(ctx context.Context, o ServerOptions) {
	defer close(s.stopped)
	peers := time.NewTicker(checkPeersEvery)
	defer peers.Stop()
	for {
		select {
		case <-ctx.Done():
			s.now.Load().stop()
			return
		case <-s.now.Load().broken:
			orDiscard(o.Log).Error("NATS cannot store events: it will be restarted when its directory is writable again", "component", "nats-server", "dir", o.StoreDir)
			s.restart(ctx, o)
		case <-peers.C:
			s.removeStrangers(ctx, o)
			if s.superseded(ctx, o) {
				s.beginAnew(ctx, o)
			}
		}
	}
}

// restart waits until the disk can be written. Until then the old server still passes on live events.
func (s *Server) restart(ctx context.Context, o ServerOptions) {
	log := orDiscard(o.Log).With("component", "nats-server", "dir", o.StoreDir)
	for {
		if !beat.Sleep(ctx, restartPause) {
			return
		}
		if disk.Writable(o.StoreDir) != nil {
			continue
		}
		s.now.Load().stop()
		next, err := o.startOrSetAside(ctx, s.auth)
		if err == nil {
			s.now.Store(next)
			log.Info("NATS was restarted")
			return
		}
		log.Warn("NATS cannot be restarted yet", "error", err)
	}
}
