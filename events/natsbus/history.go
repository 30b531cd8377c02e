package natsbus

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
)

const (
	// heartbeat is how often JetStream shows that a consumer lives; two
	// missed ones make a new consumer.
	heartbeat = time.Second
	// pullExpiry is how long one request for messages is valid.
	pullExpiry = 10 * time.Second
	// pullBatch is how many messages are asked for at a time.
	pullBatch = 256
	// maxMissed is how many missed messages are read one by one.
	maxMissed = 64
	// consumerExpiry is when JetStream drops a consumer that nobody reads.
	consumerExpiry = 30 * time.Second
)

// history reads the stream in order, without a gap and without a repetition. It
// uses temporary consumers: when one fails, the next begins after the last message
// read.
type history struct {
	js     jetstream.JetStream
	client *Client
	stream string
	config jetstream.ConsumerConfig
	log    *slog.Logger
	out    chan<- item
	// failed is called with the error when reading has to begin again; may be nil.
	failed func(error)
	// fromNow makes begin find the stream's end.
	fromNow bool

	// next is the stream sequence to read next. While it is 0, config says where to
	// begin.
	next uint64
	// created is when the stream was made: another one of the same name differs in it.
	created time.Time
}

func newHistory(c *Client, f events.Filter, out chan<- item) *history {
	h := &history{
		js: c.js, client: c, stream: events.Stream(c.cluster), log: c.log, out: out,
		config: jetstream.ConsumerConfig{
			FilterSubject: events.SubjectPrefix(c.cluster) + f.Pattern(),
			AckPolicy:     jetstream.AckNonePolicy, MemoryStorage: true, Replicas: 1,
			InactiveThreshold: consumerExpiry,
		},
	}
	since, replay := f.From.Replay()
	switch {
	case replay && since.IsZero():
		h.next = 1
	case replay:
		h.config.DeliverPolicy, h.config.OptStartTime = jetstream.DeliverByStartTimePolicy, &since
	default:
		// The time is used when begin gets no answer.
		now := time.Now()
		h.fromNow = true
		h.config.DeliverPolicy, h.config.OptStartTime = jetstream.DeliverByStartTimePolicy, &now
	}
	return h
}

// begin turns "from now on" into a position of the stream, if the stream answers.
func (h *history) begin(ctx context.Context) {
	if !h.fromNow {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	st, err := h.js.Stream(ctx, h.stream)
	switch {
	case err == nil:
		info := st.CachedInfo()
		h.created, h.next = info.Created, info.State.LastSeq+1
	case errors.Is(err, jetstream.ErrStreamNotFound):
		h.next = 1 // all of its events are still to come
	}
}

// run reads until ctx ends.
func (h *history) run(ctx context.Context) {
	wait := &backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, RandomizationFactor: 0.2, Multiplier: 2, MaxInterval: 2 * time.Second}
	for ctx.Err() == nil {
		began, reconnected := time.Now(), h.client.nextConnection()
		err := h.connected(ctx, reconnected)
		if time.Since(began) > 2*apiTimeout {
			wait.Reset()
		}
		if ctx.Err() != nil {
			return
		}
		if h.failed != nil {
			h.failed(err)
		}
		h.log.Debug("reading the stream begins again", "stream", h.stream, "next", h.next, "error", err)
		select {
		case <-ctx.Done():
		case <-reconnected:
			wait.Reset()
		case <-time.After(wait.NextBackOff()):
		}
	}
}

// connected reads until that fails or there is a new connection: the consumer may
// have died with the server, which it would only notice seconds later.
func (h *history) connected(ctx context.Context, reconnected <-chan struct{}) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-reconnected:
			cancel()
		case <-ctx.Done():
		}
	}()
	return h.session(ctx)
}

// session reads through one consumer until that fails.
func (h *history) session(ctx context.Context) error {
	st, err := h.open(ctx)
	if err != nil {
		return err
	}
	if err := h.missed(ctx, st); err != nil {
		return err
	}
	cons, err := h.consumer(ctx, st)
	if err != nil {
		return err
	}
	if cons.CachedInfo().NumPending == 0 {
		if err := h.deliver(ctx, item{caughtUp: true}); err != nil {
			return err
		}
	}
	it, err := cons.Messages(jetstream.PullMaxMessages(pullBatch), jetstream.PullExpiry(pullExpiry),
		jetstream.PullHeartbeat(heartbeat), jetstream.WithMessagesErrOnMissingHeartbeat(true))
	if err != nil {
		return err
	}
	defer it.Stop()
	for want := uint64(1); ; want++ {
		m, err := it.Next(jetstream.NextContext(ctx))
		if err != nil {
			return err
		}
		meta, err := m.Metadata()
		if err != nil {
			return err
		}
		if meta.Sequence.Consumer != want {
			return fmt.Errorf("NATS delivered event number %d instead of %d; no action is needed, because Healer fetches the missed events again",
				meta.Sequence.Consumer, want)
		}
		if err := h.deliver(ctx, h.decode(m.Data(), meta.Sequence.Stream, meta.NumPending == 0)); err != nil {
			return err
		}
		h.next = meta.Sequence.Stream + 1
	}
}

// missed reads the messages that came while there was no consumer, one by one. A
// consumer is faster, but making one needs JetStream's leader, which may be missing.
// Reading a message does not.
func (h *history) missed(ctx context.Context, st jetstream.Stream) error {
	for range maxMissed {
		if h.next == 0 {
			return nil
		}
		read, cancel := context.WithTimeout(ctx, readTimeout)
		m, err := st.GetMsg(read, h.next, jetstream.WithGetMsgSubject(h.config.FilterSubject))
		cancel()
		switch {
		case errors.Is(err, jetstream.ErrMsgNotFound):
			return nil
		case err != nil:
			return err
		}
		if err := h.deliver(ctx, h.decode(m.Data, m.Sequence, false)); err != nil {
			return err
		}
		h.next = m.Sequence + 1
	}
	return nil
}

// open finds the stream.
func (h *history) open(ctx context.Context) (jetstream.Stream, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	st, err := h.js.Stream(ctx, h.stream)
	if err != nil {
		return nil, err
	}
	info := st.CachedInfo()
	if !h.created.IsZero() && !h.created.Equal(info.Created) {
		// The stream was lost and made again: its numbers begin at 1.
		h.next = 1
	}
	h.created = info.Created
	return st, nil
}

// consumer makes a consumer that begins where the last one ended.
func (h *history) consumer(ctx context.Context, st jetstream.Stream) (jetstream.Consumer, error) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	cfg := h.config
	if h.next > 0 {
		cfg.DeliverPolicy, cfg.OptStartSeq, cfg.OptStartTime = jetstream.DeliverByStartSequencePolicy, h.next, nil
	}
	if h.client.nc.Opts.InboxPrefix == ownInbox {
		cfg.Name = ownConsumer + rand.Text()
	}
	return st.CreateConsumer(ctx, cfg)
}

// decode decodes a message. Even if that is no event, the item says whether the end was
// reached.
func (h *history) decode(data []byte, sequence uint64, last bool) item {
	i := item{caughtUp: last}
	if e, err := events.Decode(data); err == nil {
		i.event = &e
	} else {
		h.log.Debug("message in the stream is no event", "sequence", sequence, "error", err)
	}
	return i
}

// deliver passes i to the subscription.
func (h *history) deliver(ctx context.Context, i item) error {
	select {
	case h.out <- i:
		return nil
	case <-ctx.Done():
		return errors.Join(ctx.Err(), context.Cause(ctx))
	}
}
