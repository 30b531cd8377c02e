package natsbus

import (
	"context"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/events/eventstest"
)

// The second server has no account for readers, like one of an earlier release.
func readersLab(t *testing.T) (m *mesh, agent *Bus, reader *Client) {
	t.Helper()
	token, look := secretIn(t, "secret"), secretIn(t, "look")
	m = withAuth(t, 2, func(i int) Authentication {
		return Authentication{TokenFile: token, ReaderTokenFile: []string{look, ""}[i]}
	})
	check(t, m.startAll())
	o := busOptions(t, m, 1, "app")
	o.InProcess, o.URLs = m.servers[1], nil
	agent = connect(t, o)
	until(t, "two replicas", func() bool { return agent.Status().StreamReady && agent.Status().Replicas == 2 })
	reader, err := Dial(t.Context(), DialOptions{Cluster: "app", URLs: []string{m.servers[0].URL()}, Fixed: true, Log: testLog(), Access: Access{TokenFile: look}})
	check(t, err)
	t.Cleanup(reader.Close)
	check(t, reader.AwaitConnection(t.Context()))
	return m, agent, reader
}

func TestAnswersToAReaderReachNoStream(t *testing.T) {
	t.Parallel()
	_, agent, reader := readersLab(t)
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
	first, err := pull.Next(jetstream.FetchContext(ctx))
	check(t, err)

	for _, to := range []string{overheard.Subject, "other", "$JS.API.STREAM.PURGE." + stream} {
		for subject, body := range map[string]string{
			"$JS.API.STREAM.INFO." + stream: "", "$JS.API.DIRECT.GET." + stream: `{"seq": 1}`, "$JS.API.CONSUMER.MSG.NEXT." + stream + ".mine": "1",
			createConsumer + stream + ".new": "{", first.Reply(): "",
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
	m, agent, reader := readersLab(t)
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
