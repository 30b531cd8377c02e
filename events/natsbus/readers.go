package natsbus

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"healer/events"
)

const (
	jsAPI       = "$JS.API."
	consumerAPI = jsAPI + "CONSUMER."
	// ownInbox begins the subjects on which an agent gets answers. Readers can neither see these nor have events sent there.
	ownInbox = "_HEALER"
	// ownConsumer begins the names of the agents' temporary consumers. The rest is random, and readers cannot list
	// consumers. That keeps them from pulling, which no permission could: a wildcard cannot match a part of a name.
	ownConsumer = ownInbox + "-"
	// vettedTimeout bounds a request that is passed on for a reader. The official clients give up sooner, after 5 s.
	vettedTimeout = 15 * time.Second
	// codeBadRequest is JetStream's JSBadRequestErr.
	codeBadRequest = 10003
)

// readerPermissions are those of a client that only reads the events of a cluster. They cover what the official clients
// send to find the stream, and to make, use and delete a consumer. They do not suffice without openReaders.
func readerPermissions(cluster string, shared []string) *server.Permissions {
	stream := events.Stream(cluster)
	var deny []string
	for _, name := range shared {
		deny = append(deny, consuming(stream, name)...)
	}
	asking := []string{
		jsAPI + "INFO", jsAPI + "STREAM.NAMES", jsAPI + "STREAM.INFO." + stream, consumerAPI + "INFO." + stream + ".*",
		jsAPI + "STREAM.MSG.GET." + stream, jsAPI + "DIRECT.GET." + stream, jsAPI + "DIRECT.GET." + stream + ".>",
	}
	return &server.Permissions{
		Publish:   &server.SubjectPermission{Deny: deny, Allow: slices.Concat(asking, consuming(stream, "*"), changing(stream))},
		Subscribe: &server.SubjectPermission{Allow: []string{events.Subject(cluster, ">"), nats.InboxPrefix + ">"}},
	}
}

// consuming returns the subjects that move a consumer on: pulls, acknowledgements and flow control. The last two exist
// without and with the domain and the account's hash.
func consuming(stream, consumer string) []string {
	of := stream + "." + consumer
	return []string{
		consumerAPI + "MSG.NEXT." + of,
		"$JS.ACK." + of + ".>", "$JS.ACK.*.*." + of + ".>",
		"$JS.FC." + of + ".*", "$JS.FC.*.*." + of + ".*",
	}
}

// changing returns the subjects that make, alter or delete a consumer.
func changing(stream string) []string {
	return []string{
		consumerAPI + "CREATE." + stream, consumerAPI + "CREATE." + stream + ".>",
		consumerAPI + "DURABLE.CREATE." + stream + ".*", consumerAPI + "DELETE." + stream + ".*",
	}
}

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
		to := subject
		if slices.Contains(changing(events.Stream(cluster)), subject) {
			to = strings.Replace(subject, consumerAPI, vetted, 1)
		}
		errs = append(errs, readers.AddServiceImport(agents, subject, to))
	}
	for _, subject := range a.reader.Subscribe.Allow {
		errs = append(errs, agents.AddStreamExport(subject, only), readers.AddStreamImport(agents, subject, ""))
	}
	return readers, errors.Join(append(errs, a.vetConsumers(ns, vetted))...)
}

// vetConsumers passes on the readers' requests to change consumers, which arrive under the given prefix, until the server stops.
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
			if answer, err := a.passOn(conn, strings.TrimPrefix(m.Subject, prefix), m.Data); err == nil {
				_ = m.Respond(answer) // without an answer the reader times out, as when JetStream has no leader
			}
		}()
	})
	return errors.Join(err, conn.Flush())
}

// passOn returns JetStream's answer to a reader's request, or a refusal in the same form. operation is the request's subject
// after consumerAPI.
func (a *authenticator) passOn(conn *nats.Conn, operation string, request []byte) ([]byte, error) {
	if err := a.vet(operation, request); err != nil {
		a.countRefusal(refusedPermission)
		return json.Marshal(server.ApiResponse{
			Type: server.JSApiConsumerCreateResponseType, Error: &server.ApiError{Code: http.StatusBadRequest, ErrCode: codeBadRequest, Description: err.Error()},
		})
	}
	answer, err := conn.Request(consumerAPI+operation, request, vettedTimeout)
	if err != nil {
		return nil, err
	}
	return answer.Data, nil
}

// vet refuses a request that names one of the agents' consumers. It also refuses a consumer that would publish the events
// anywhere but in an inbox, because it would do so in the agents' account.
func (a *authenticator) vet(operation string, request []byte) error {
	var asked server.CreateConsumerRequest
	if !strings.HasPrefix(operation, "DELETE.") {
		if err := json.Unmarshal(request, &asked); err != nil {
			return err
		}
	}
	// The name is in the subject, in the configuration, or in both.
	for _, name := range append(strings.Split(operation, "."), asked.Config.Name, asked.Config.Durable) {
		if slices.Contains(a.Shared, name) || strings.HasPrefix(name, ownConsumer) {
			return fmt.Errorf("your NATS client is read-only, and the JetStream consumer %q belongs to Healer's agents: choose another name", name)
		}
	}
	if to := asked.Config.DeliverSubject; to != "" && !strings.HasPrefix(to, nats.InboxPrefix) {
		return fmt.Errorf("your NATS client is read-only, so events can be delivered only to its own inbox: "+
			"give its JetStream consumer a deliver_subject that begins with %q", nats.InboxPrefix)
	}
	return nil
}
