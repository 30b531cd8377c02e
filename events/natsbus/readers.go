package natsbus

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"healer/events"
)

const (
	createConsumer = "$JS.API.CONSUMER.CREATE."
	// ownInbox begins the subjects on which an agent gets answers. Readers can neither see these nor have events sent there.
	ownInbox = "_HEALER"
	// codeBadRequest is JetStream's JSBadRequestErr.
	codeBadRequest = 10003
)

// openReaders makes the account for readers. Permissions limit only the subjects to which a client publishes. But a request also
// names the subject for its answer, and the server publishes there whatever the client's rights are: into the stream, or to
// JetStream's API. In an account of their own, such answers reach only readers.
func (a *authenticator) openReaders(ns *server.Server, cluster string) (*server.Account, error) {
	// The name is new each time, because a server that learns of an account from its peers keeps clients out of it.
	readers, err := ns.RegisterAccount("readers-" + rand.Text())
	if err != nil {
		return nil, err
	}
	agents, only := ns.GlobalAccount(), []*server.Account{readers}
	// All requests use one export, because the server then passes no answer back in as a request.
	errs := []error{agents.AddServiceExportWithResponse("$JS.>", server.Streamed, only)}
	vetted := "$JS." + readers.Name + "."
	for _, subject := range a.reader.Publish.Allow {
		errs = append(errs, readers.AddServiceImport(agents, subject, strings.Replace(subject, createConsumer, vetted, 1)))
	}
	for _, subject := range []string{events.Subject(cluster, ">"), nats.InboxPrefix + ">"} {
		errs = append(errs, agents.AddStreamExport(subject, only), readers.AddStreamImport(agents, subject, ""))
	}
	return readers, errors.Join(append(errs, a.vetConsumers(ns, vetted))...)
}

// vetConsumers passes on the readers' requests for consumers, which arrive under the given prefix, until the server stops.
func (a *authenticator) vetConsumers(ns *server.Server, prefix string) error {
	conn, err := nats.Connect("", nats.InProcessServer(ns), nats.Token(a.own), nats.NoReconnect(), nats.CustomInboxPrefix(ownInbox))
	if err != nil {
		return err
	}
	running := make(chan struct{}, maxClients)
	_, err = conn.Subscribe(prefix+">", func(m *nats.Msg) {
		running <- struct{}{}
		go func() {
			defer func() { <-running }()
			if answer, err := a.consumerFor(conn, strings.TrimPrefix(m.Subject, prefix), m.Data); err == nil {
				_ = m.Respond(answer) // without an answer the reader times out, as when JetStream has no leader
			}
		}()
	})
	return errors.Join(err, conn.Flush())
}

// consumerFor returns JetStream's answer to a reader's request for a consumer. It refuses one that would publish the events
// anywhere but in an inbox, because it would do so in the agents' account.
func (a *authenticator) consumerFor(conn *nats.Conn, name string, request []byte) ([]byte, error) {
	var asked server.CreateConsumerRequest
	err := json.Unmarshal(request, &asked)
	if to := asked.Config.DeliverSubject; err == nil && to != "" && !strings.HasPrefix(to, nats.InboxPrefix) {
		a.countRefusal(refusedPermission)
		err = fmt.Errorf("your NATS client is read-only, so events can be delivered only to its own inbox: give its JetStream consumer a deliver_subject that begins with %q", nats.InboxPrefix)
	}
	if err != nil {
		return json.Marshal(server.ApiResponse{
			Type: server.JSApiConsumerCreateResponseType, Error: &server.ApiError{Code: http.StatusBadRequest, ErrCode: codeBadRequest, Description: err.Error()},
		})
	}
	answer, err := conn.Request(createConsumer+name, request, apiTimeout)
	if err != nil {
		return nil, err
	}
	return answer.Data, nil
}
