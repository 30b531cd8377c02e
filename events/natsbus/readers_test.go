package natsbus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/events/eventstest"
	"healer/internal/lab/localpg/pgtest"
)

// readersLab starts one server or two. The agent uses the last. The second has no account for readers, like one of an earlier release.
func readersLab(t *testing.T, servers int) (m *mesh, agent *Bus, reader *Client) {
	t.Helper()
	token, look := secretIn(t, "secret"), secretIn(t, "look")
	m = withAuth(t, servers, func(i int) Authentication {
		return Authentication{TokenFile: token, ReaderTokenFile: []string{look, ""}[i], Shared: []string{"hook"}}
	})
	check(t, m.startAll())
	o := busOptions(t, m, servers-1, "app")
	o.InProcess, o.URLs = m.servers[servers-1], nil
	agent = connect(t, o)
	until(t, "all replicas", func() bool { return agent.Status().StreamReady && agent.Status().Replicas == servers })
	reader, err := Dial(t.Context(), DialOptions{Cluster: "app", URLs: []string{m.servers[0].URL()}, Fixed: true, Log: testLog(), Access: Access{TokenFile: look}})
	check(t, err)
	t.Cleanup(reader.Close)
	check(t, reader.AwaitConnection(t.Context()))
	return m, agent, reader
}

// answered repeats the first pull from a new consumer, of which a server learns a moment after the one that leads it.
func answered(t *testing.T, pull func() error) (err error) {
	t.Helper()
	until(t, "the consumer answers", func() bool { err = pull(); return !errors.Is(err, nats.ErrNoResponders) })
	return err
}

// firstOf returns the first message of a new consumer.
func firstOf(ctx context.Context, t *testing.T, c jetstream.Consumer) (m jetstream.Msg) {
	t.Helper()
	check(t, answered(t, func() (err error) { m, err = c.Next(jetstream.FetchContext(ctx)); return err }))
	return m
}

func TestAnswersToAReaderReachNoStream(t *testing.T) {
	t.Parallel()
	_, agent, reader := readersLab(t, 2)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	stream, all := events.Stream("app"), eventstest.MakeN(t, "app", events.RecoveryStep, 9)
	other, err := agent.js.CreateStream(ctx, jetstream.StreamConfig{Name: "OTHER", Subjects: []string{"other"}})
	check(t, err)
	overheard, err := agent.nc.SubscribeSync(events.Subject("app", events.RecoveryFailed))
	check(t, err)
	publish(t, agent, all[:8]...)
	drained(t, agent)
	pull, err := reader.js.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "mine", AckPolicy: jetstream.AckExplicitPolicy})
	check(t, err)
	first := firstOf(ctx, t, pull)

	for _, to := range []string{overheard.Subject, "other", "$JS.API.STREAM.PURGE." + stream} {
		for subject, body := range map[string]string{
			"$JS.API.STREAM.INFO." + stream: "", "$JS.API.DIRECT.GET." + stream: `{"seq": 1}`, "$JS.API.CONSUMER.MSG.NEXT." + stream + ".mine": "1",
			consumerAPI + "CREATE." + stream + ".new": "{", first.Reply(): "",
		} {
			check(t, reader.nc.PublishRequest(subject, to, []byte(body)))
		}
		if _, err := reader.js.CreatePushConsumer(ctx, stream, jetstream.ConsumerConfig{DeliverSubject: to}); err == nil {
			t.Errorf("a reader has the events delivered to %s", to)
		}
	}
	// Requests are answered in order, so these come after all of the above.
	last, err := pull.Next(jetstream.FetchContext(ctx))
	check(t, err)
	check(t, last.DoubleAck(ctx))
	check(t, reader.Past(ctx, events.Filter{From: events.FromStart()}, func(events.Event) error { return nil }))
	publish(t, agent, all[8])
	drained(t, agent)

	if got := streamState(t, agent).Msgs; got != 9 {
		t.Errorf("the stream has %d messages, want 9", got)
	}
	info, err := other.Info(ctx)
	check(t, err)
	if heard, _, _ := overheard.Pending(); heard != 0 || info.State.Msgs != 0 {
		t.Errorf("an agent has got %d messages, and another stream %d", heard, info.State.Msgs)
	}
}

// A reader's ways to get events all cross from the agents' account to its own, also after a restart of its server.
func TestReaderGetsEventsInEveryWay(t *testing.T) {
	t.Parallel()
	m, agent, reader := readersLab(t, 2)
	all := eventstest.MakeN(t, "app", events.RecoveryStep, 2)
	publish(t, agent, all[0])
	drained(t, agent)
	var followed eventstest.Inbox
	stop, err := reader.Subscribe(t.Context(), events.Filter{From: events.FromStart(), InOrder: true}, followed.Put)
	check(t, err)
	t.Cleanup(stop)
	followed.Await(t, 1)

	pushed, err := reader.nc.SubscribeSync(nats.NewInbox())
	check(t, err)
	_, err = reader.js.CreatePushConsumer(t.Context(), events.Stream("app"), jetstream.ConsumerConfig{DeliverSubject: pushed.Subject})
	check(t, err)
	_, err = pushed.NextMsg(patience)
	check(t, err)
	_, err = reader.nc.Request("$JS.API.DIRECT.GET."+events.Stream("app")+"."+events.Subject("app", events.RecoveryStep), nil, patience)
	check(t, err)

	live, err := reader.nc.SubscribeSync(events.Subject("app", ">"))
	check(t, err)
	check(t, m.stop(0))
	check(t, m.start(0))
	until(t, "a live event arrives", func() bool {
		check(t, agent.nc.Publish(events.Subject("app", events.NodeFailed), nil))
		n, _, _ := live.Pending()
		return n > 0
	})
	publish(t, agent, all[1])
	followed.Await(t, 2)
}

func TestWhatReadersMayDo(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*testing.T, int){
		"official clients": readerUsesTheOfficialClients, "agents' consumers": readerLeavesTheAgentsConsumersAlone, "agents' inboxes": readerSeesNoInboxOfAnAgent,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, 1)
		})
		t.Run(name+" on two servers", func(t *testing.T) {
			pgtest.Exhaustive(t)
			t.Parallel()
			test(t, 2)
		})
	}
}

// clientWays are the ways in which nats.go gets a stored event. The other official clients send the same requests.
func clientWays(ctx context.Context, t *testing.T, nc *nats.Conn, js jetstream.JetStream, legacy nats.JetStreamContext) map[string]func() error {
	t.Helper()
	stream, subject := events.Stream("app"), events.Subject("app", ">")
	// use reads from a subscription, and ends it, which deletes the consumer that it has made.
	use := func(sub *nats.Subscription, err error) error {
		if err != nil {
			return err
		}
		if sub.Type() == nats.PullSubscription {
			err = answered(t, func() error { _, err := sub.Fetch(1, nats.Context(ctx)); return err })
		} else {
			_, err = sub.NextMsgWithContext(ctx)
		}
		return errors.Join(err, sub.Unsubscribe())
	}
	// raw sends a request that only other clients send.
	raw := func(subject, body string) error {
		m, err := nc.RequestWithContext(ctx, subject, []byte(body))
		if err != nil {
			return err
		}
		var answer server.ApiResponse
		if err := json.Unmarshal(m.Data, &answer); err != nil {
			return err
		}
		return answer.ToError()
	}
	return map[string]func() error{
		"Consumer": func() error {
			if _, err := js.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "bound"}); err != nil {
				return err
			}
			bound, err := js.Consumer(ctx, stream, "bound")
			if err != nil {
				return err
			}
			err = answered(t, func() error { _, err := bound.Next(jetstream.FetchContext(ctx)); return err })
			return errors.Join(err, js.DeleteConsumer(ctx, stream, "bound"))
		},
		"OrderedConsumer": func() error {
			ordered, err := js.OrderedConsumer(ctx, stream, jetstream.OrderedConsumerConfig{})
			if err != nil {
				return err
			}
			_, err = ordered.Next(jetstream.FetchContext(ctx))
			return err
		},
		"AccountInfo":           func() error { _, err := js.AccountInfo(ctx); return err },
		"GetMsg":                func() error { _, err := legacy.GetMsg(stream, 1); return err },
		"PullSubscribe":         func() error { return use(legacy.PullSubscribe(subject, "pulled")) },
		"PullSubscribe unnamed": func() error { return use(legacy.PullSubscribe(subject, "")) },
		"Subscribe durable":     func() error { return use(legacy.SubscribeSync(subject, nats.Durable("pushed"))) },
		"Subscribe ordered":     func() error { return use(legacy.SubscribeSync(subject, nats.OrderedConsumer())) },
		"older request, durable": func() error {
			return raw(consumerAPI+"DURABLE.CREATE."+stream+".old", `{"stream_name": "HEALER_APP", "config": {"durable_name": "old"}}`)
		},
		"older request, unnamed": func() error {
			return raw(consumerAPI+"CREATE."+stream, `{"stream_name": "HEALER_APP", "config": {}}`)
		},
	}
}

func readerUsesTheOfficialClients(t *testing.T, servers int) {
	m, agent, reader := readersLab(t, servers)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	publish(t, agent, eventstest.Make(t, "app", events.NodeFailed, ""))
	drained(t, agent)
	legacy, err := reader.nc.JetStream(nats.Context(ctx))
	check(t, err)
	for name, way := range clientWays(ctx, t, reader.nc, reader.js, legacy) {
		if err := way(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	// A push consumer stops after 2 MiB unless the client answers its flow control.
	large, count := make([]byte, events.MaxBytes), 80
	for range count {
		_, err := agent.js.PublishAsync(events.Subject("app", events.JournalEntry), large)
		check(t, err)
	}
	all, err := legacy.SubscribeSync(events.Subject("app", events.JournalEntry), nats.EnableFlowControl(), nats.IdleHeartbeat(heartbeat))
	check(t, err)
	for range count {
		_, err := all.NextMsgWithContext(ctx)
		check(t, err)
	}
	if refused := m.servers[0].Refused(); len(refused) > 0 {
		t.Errorf("the server has refused %v", refused)
	}
}

// consumersOf returns the stream's consumers by name.
func consumersOf(t *testing.T, b *Bus) map[string]*jetstream.ConsumerInfo {
	t.Helper()
	stream, err := b.js.Stream(t.Context(), events.Stream(b.cluster))
	check(t, err)
	all, list := map[string]*jetstream.ConsumerInfo{}, stream.ListConsumers(t.Context())
	for info := range list.Info() {
		all[info.Name] = info
	}
	check(t, list.Err())
	return all
}

func readerLeavesTheAgentsConsumersAlone(t *testing.T, servers int) {
	m, agent, reader := readersLab(t, servers)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	stream := events.Stream("app")
	publish(t, agent, eventstest.MakeN(t, "app", events.RecoveryStep, 2)...)
	drained(t, agent)
	// The hook has one event in progress, and another waits.
	hook, err := agent.js.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "hook", AckWait: time.Hour})
	check(t, err)
	running := firstOf(ctx, t, hook)
	stop, err := agent.Subscribe(ctx, events.Filter{InOrder: true}, func(events.Event) {})
	check(t, err)
	defer stop()
	var before map[string]*jetstream.ConsumerInfo
	until(t, "the agent follows the stream", func() bool { before = consumersOf(t, agent); return len(before) == 2 })

	type request struct{ subject, body string }
	next := consumerAPI + "MSG.NEXT." + stream + ".hook"
	refused := []request{
		{next, "1"},
		{running.Reply(), "+ACK"},
		{"$JS.ACK." + stream + ".hook.1.1.1.1.0", "+TERM"},
		{"$JS.ACK._.hash." + stream + ".hook.1.1.1.1.0", "+NXT"},
		{consumerAPI + "NAMES." + stream, ""},
		{consumerAPI + "LIST." + stream, ""},
	}
	for name, info := range before {
		altered := info.Config
		altered.Description = "altered"
		body, err := json.Marshal(map[string]any{"stream_name": stream, "config": altered})
		check(t, err)
		of := stream + "." + name
		for _, operation := range []string{"CREATE." + stream, "CREATE." + of, "CREATE." + stream + ".other", "DURABLE.CREATE." + of} {
			refused = append(refused, request{consumerAPI + operation, string(body)})
		}
		for _, operation := range []string{"DELETE.", "PAUSE.", "RESET.", "UNPIN.", "LEADER.STEPDOWN."} {
			refused = append(refused, request{consumerAPI + operation + of, ""})
		}
	}
	for _, r := range refused {
		count := m.servers[0].Refused()[refusedPermission]
		check(t, reader.nc.PublishRequest(r.subject, nats.NewInbox(), []byte(r.body)))
		until(t, r.subject+" is refused", func() bool { return m.servers[0].Refused()[refusedPermission] > count })
	}
	// Nor does the empty answer to an acknowledgement act as such a request.
	mine, err := reader.js.CreateConsumer(ctx, stream, jetstream.ConsumerConfig{Durable: "mine"})
	check(t, err)
	own := firstOf(ctx, t, mine)
	for _, to := range []string{next, consumerAPI + "DELETE." + stream + ".hook"} {
		check(t, reader.nc.PublishRequest(own.Reply(), to, nil))
	}
	check(t, own.DoubleAck(ctx))

	state := func(c *jetstream.ConsumerInfo) string {
		if c == nil {
			return "gone"
		}
		return fmt.Sprintf("%q, %d delivered, %d in progress", c.Config.Description, c.Delivered.Consumer, c.NumAckPending)
	}
	after := consumersOf(t, agent)
	for name := range before {
		if d := cmp.Diff(state(before[name]), state(after[name])); d != "" {
			t.Errorf("%s (-before +after):\n%s", name, d)
		}
	}
}

// A witness without a NATS server of its own connects by a socket.
func readerSeesNoInboxOfAnAgent(t *testing.T, servers int) {
	m, agent, reader := readersLab(t, servers)
	overheard, err := reader.nc.SubscribeSync(nats.InboxPrefix + ">")
	check(t, err)
	check(t, reader.nc.Flush())
	o := busOptions(t, m, 0, "app")
	o.Access.TokenFile = m.opts[0].Doors.TokenFile
	witness := ready(t, connect(t, o))
	for i, e := range eventstest.MakeN(t, "app", events.RecoveryStep, 2) {
		b := []*Bus{agent, witness}[i]
		var in eventstest.Inbox
		publish(t, b, e)
		stop, err := b.Subscribe(t.Context(), events.Filter{From: events.FromStart(), InOrder: true}, in.Put)
		check(t, err)
		in.Await(t, i+1)
		stop()
	}
	check(t, witness.nc.Publish(nats.InboxPrefix+"last", nil))
	first, err := overheard.NextMsg(patience)
	check(t, err)
	if first.Subject != nats.InboxPrefix+"last" {
		t.Errorf("a reader sees %s: %s", first.Subject, first.Data)
	}

	for _, subject := range []string{ownInbox + ".>", ">"} {
		_, err := reader.nc.SubscribeSync(subject)
		check(t, errors.Join(err, reader.nc.Flush()))
		if err := reader.nc.LastError(); err == nil || !strings.Contains(err.Error(), `Subscription to "`+subject+`"`) {
			t.Errorf("a subscription to %s: %v", subject, err)
		}
	}
}
