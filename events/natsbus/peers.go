package natsbus

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

const (
	// checkPeersEvery is the time between two looks at JetStream's voters.
	checkPeersEvery = 5 * time.Second
	// goneAfter is how long a server that is no member must have been silent. It may be a new node
	// that only the other agents' files have yet.
	goneAfter = 20 * time.Second
)

// removeStrangers takes the vote in JetStream from servers that have left the cluster's file. JetStream
// never forgets one by itself, so after a node was replaced, one more loss would cost it the majority.
// Only its leader can do that.
func (s *Server) removeStrangers(ctx context.Context, o ServerOptions) {
	ns := s.now.Load().ns
	if len(o.Members) == 0 || !ns.JetStreamIsClustered() || !ns.JetStreamIsLeader() {
		return
	}
	info, err := ns.Jsz(&server.JSzOptions{})
	if err != nil || info.Meta == nil {
		return
	}
	for _, peer := range strangers(info.Meta.Replicas, o.Node, o.Members) {
		log := orDiscard(o.Log).With("component", "nats-server", "server", peer.Name)
		if err := s.removePeer(ctx, peer.Peer); err != nil {
			log.Warn("a NATS server that is not in the configuration file cannot be removed yet", "error", err)
			return
		}
		log.Info("a NATS server that is not in the configuration file was removed")
	}
}

// strangers returns the silent peers that are certainly no members. After a restart the name of a silent
// peer is unknown, so that is certain only while every member is accounted for.
func strangers(peers []*server.PeerInfo, self string, members []string) []*server.PeerInfo {
	for _, m := range members {
		if m != self && !slices.ContainsFunc(peers, func(p *server.PeerInfo) bool { return p.Name == m }) {
			return nil
		}
	}
	return slices.DeleteFunc(slices.Clone(peers), func(p *server.PeerInfo) bool {
		neverHeard := p.Active == 0
		return slices.Contains(members, p.Name) || !p.Offline || !neverHeard && p.Active < goneAfter
	})
}

func (s *Server) asSystem() (*nats.Conn, error) {
	return nats.Connect("", nats.InProcessServer(s), nats.Token(s.auth.system), nats.NoReconnect())
}

func (s *Server) removePeer(ctx context.Context, id string) error {
	conn, err := s.asSystem()
	if err != nil {
		return err
	}
	defer conn.Close()
	request, err := json.Marshal(server.JSApiMetaServerRemoveRequest{Peer: id})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	m, err := conn.RequestWithContext(ctx, server.JSApiRemoveServer, request)
	if err != nil {
		return err
	}
	var answer server.JSApiMetaServerRemoveResponse
	if err := json.Unmarshal(m.Data, &answer); err != nil {
		return fmt.Errorf("JetStream's answer: %w", err)
	}
	return answer.ToError()
}
