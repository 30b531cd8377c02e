package natsbus

import (
	"context"
	"encoding/json"

	"github.com/nats-io/nats-server/v2/server"

	"healer/events"
)

// superseded reports whether this server's stream has no leader, while another server leads a newer one of that name. A majority of
// servers that start with empty stores begins anew, and JetStream never reconciles the rest with it.
func (s *Server) superseded(ctx context.Context, o ServerOptions) bool {
	question := server.JSzOptions{Accounts: true, Streams: true, RaftGroups: true}
	info, _ := s.now.Load().ns.Jsz(&question)
	own, has := streamIn(info, events.Stream(o.Cluster))
	if !has || own.Cluster.Leader != "" {
		return false
	}
	for _, other := range s.askAll(ctx, question) {
		theirs, has := streamIn(other, own.Name)
		if has && theirs.Cluster.Leader != "" && theirs.RaftGroup != own.RaftGroup && theirs.Created.After(own.Created) {
			return true
		}
	}
	return false
}

// streamIn returns a server's replica of a stream.
func streamIn(info *server.JSInfo, name string) (server.StreamDetail, bool) {
	if info == nil {
		return server.StreamDetail{}, false
	}
	for _, account := range info.AccountDetails {
		for _, stream := range account.Streams {
			if stream.Name == name && stream.Cluster != nil && stream.RaftGroup != "" {
				return stream, true
			}
		}
	}
	return server.StreamDetail{}, false
}

// askAll returns the state of JetStream on the servers that answer in time.
func (s *Server) askAll(ctx context.Context, question server.JSzOptions) (answers []*server.JSInfo) {
	conn, err := s.asSystem()
	if err != nil {
		return nil
	}
	defer conn.Close()
	request, err := json.Marshal(question)
	if err != nil {
		return nil
	}
	replies, err := conn.SubscribeSync(conn.NewInbox())
	if err != nil || conn.PublishRequest("$SYS.REQ.SERVER.PING.JSZ", replies.Subject, request) != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	for {
		m, err := replies.NextMsgWithContext(ctx)
		if err != nil {
			return answers
		}
		var answer server.ServerAPIJszResponse
		if json.Unmarshal(m.Data, &answer) == nil {
			answers = append(answers, answer.Data)
		}
	}
}

// beginAnew restarts the server with an empty store, which the others then fill.
func (s *Server) beginAnew(ctx context.Context, o ServerOptions) {
	s.now.Load().stop()
	aside, err := o.setAside()
	if err == nil {
		err = o.checkStore()
	}
	orDiscard(o.Log).Error("a majority of the NATS servers have lost their data and started a new stream: this server's earlier events were moved aside",
		"component", "nats-server", "moved_to", aside, "error", err)
	s.restart(ctx, o)
}
