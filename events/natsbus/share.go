package natsbus

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/internal/codes"
)

// maxShared is how many events of one sharing may be in progress or wait for their next
// try, in the whole cluster.
const maxShared = 256

// tryGrace is how much longer than twice its limit a try may take, to end and to report
// that.
const tryGrace = 2 * time.Second

// Sharing divides events among the clients that share them.
type Sharing struct {
	// Name identifies the sharing in the cluster: letters, digits, - and _. Clients
	// that use the same name must agree in all the rest.
	Name string
	// Kinds is a pattern as in events.Filter.
	Kinds string
	// Limit bounds one try. If a client reports nothing long after that, it counts as
	// dead, and another tries.
	Limit time.Duration
	// Tries is how often an event is tried.
	Tries int
	// Parallel is how many are tried at once by this client.
	Parallel int
}

// Share delivers each event to one of the clients that share a name, until it is
// handled: at least once, and only once unless a client dies or is cut off while it
// handles the event. NATS keeps their common position, so events wait while no client
// is there. The first call for a name begins with the events that are stored from then
// on.
//
// After an error of handle the event is tried again, by this client or another, after
// a growing pause. try counts from 1; after Tries failures the event is given up.
// handle is called by up to Parallel goroutines. JetStream divides the events: while
// it has no leader they wait. stop ends the context of running calls, whose events are
// then tried by others, and waits for them.
func (c *Client) Share(ctx context.Context, o Sharing, handle func(ctx context.Context, e events.Event, try int) error) (stop func(), err error) {
	f := events.Filter{Kinds: o.Kinds}
	if err := f.Check(); err != nil {
		return nil, patternFault(err)
	}
	if err := events.CheckCluster(o.Name); err != nil || o.Limit <= 0 || o.Tries < 1 || o.Parallel < 1 {
		return nil, codes.New("nats_options").Errorf("bug in the calling Go program: "+
			"natsbus.Sharing needs a valid Name, and Limit, Tries and Parallel above zero: %+v", o)
	}
	ctx, cancel := context.WithCancel(ctx)
	unlink := context.AfterFunc(c.ctx, cancel)
	end := func() { cancel(); unlink() }
	s := &sharing{
		Sharing: o, client: c, stream: events.Stream(c.cluster), handle: handle, slots: make(chan struct{}, o.Parallel),
		log: c.log.With("sharing", o.Name), since: time.Now(), subject: events.SubjectPrefix(c.cluster) + f.Pattern(),
	}
	var running sync.WaitGroup
	running.Add(1)
	if err := c.start(func() { defer running.Done(); defer end(); s.run(ctx) }); err != nil {
		end()
		return nil, err
	}
	return func() { end(); running.Wait() }, nil
}

// sharing takes part in one sharing.
type sharing struct {
	Sharing
	client          *Client
	stream, subject string
	handle          func(context.Context, events.Event, int) error
	// slots has a place for each try in progress.
	slots chan struct{}
	since time.Time
	log   *slog.Logger
}

// run takes part until ctx ends, and waits for the tries in progress.
func (s *sharing) run(ctx context.Context) {
	var tries sync.WaitGroup
	defer tries.Wait()
	wait := &backoff.ExponentialBackOff{InitialInterval: 100 * time.Millisecond, RandomizationFactor: 0.2, Multiplier: 2, MaxInterval: 2 * time.Second}
	for ctx.Err() == nil {
		began, reconnected := time.Now(), s.client.nextConnection()
		err := s.session(ctx, &tries)
		if time.Since(began) > 2*apiTimeout {
			wait.Reset()
		}
		s.log.Debug("reading events begins again", "error", err)
		select {
		case <-ctx.Done():
		case <-reconnected:
			wait.Reset()
		case <-time.After(wait.NextBackOff()):
		}
	}
}

// session fetches one event after the other until that fails. It fetches an event only
// when it can be tried at once, because nobody else can try it after that.
func (s *sharing) session(ctx context.Context, tries *sync.WaitGroup) error {
	cons, err := s.consumer(ctx)
	if err != nil {
		return err
	}
	for {
		select {
		case s.slots <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		}
		m, err := s.next(ctx, cons)
		if err != nil || m == nil {
			<-s.slots
			if err != nil {
				return err
			}
			continue
		}
		tries.Go(func() {
			defer func() { <-s.slots }()
			s.try(ctx, m)
		})
	}
}

// next waits for an event for a while; it returns none when there was none.
func (s *sharing) next(ctx context.Context, cons jetstream.Consumer) (jetstream.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, pullExpiry)
	defer cancel()
	m, err := cons.Next(jetstream.FetchContext(ctx), jetstream.FetchHeartbeat(heartbeat))
	if errors.Is(err, nats.ErrTimeout) || errors.Is(err, context.DeadlineExceeded) {
		return nil, nil
	}
	return m, err
}

// consumer finds the JetStream consumer that has the sharing's position, or makes it.
func (s *sharing) consumer(ctx context.Context) (jetstream.Consumer, error) {
	ctx, cancel := context.WithTimeout(ctx, apiTimeout)
	defer cancel()
	cons, err := s.client.js.Consumer(ctx, s.stream, s.Name)
	if !errors.Is(err, jetstream.ErrConsumerNotFound) {
		return cons, err
	}
	cons, err = s.client.js.CreateConsumer(ctx, s.stream, jetstream.ConsumerConfig{
		Durable: s.Name, FilterSubject: s.subject, AckPolicy: jetstream.AckExplicitPolicy,
		DeliverPolicy: jetstream.DeliverByStartTimePolicy, OptStartTime: &s.since,
		AckWait: 2*s.Limit + tryGrace, MaxAckPending: maxShared,
		// An unused sharing is deleted when its events are.
		InactiveThreshold: streamMaxAge,
	})
	if errors.Is(err, jetstream.ErrConsumerExists) {
		return s.client.js.Consumer(ctx, s.stream, s.Name) // another was faster
	}
	return cons, err
}

// try calls the handler for an event, and reports the result to NATS.
func (s *sharing) try(ctx context.Context, m jetstream.Msg) {
	e, err := events.Decode(m.Data())
	meta, merr := m.Metadata()
	err = errors.Join(err, merr)
	if err != nil {
		s.logResult("an event that cannot be read is skipped", m.Term(), "reason", err)
		return
	}
	n := int(min(meta.NumDelivered, 1<<30))
	if n > s.Tries {
		// The last try ended with the agent that made it.
		s.logResult("an event is given up", m.Term(), "id", e.ID)
		return
	}
	limited, cancel := context.WithTimeout(ctx, s.Limit)
	err = s.handle(limited, e, n)
	cancel()
	switch {
	case err == nil:
		s.done(m, e)
	case ctx.Err() != nil:
		s.logResult("an event is left to others", m.Nak(), "id", e.ID)
	case n == s.Tries:
		s.logResult("an event is given up", m.Term(), "id", e.ID)
	default:
		s.logResult("an event is tried again", m.NakWithDelay(pause(n)), "id", e.ID)
	}
}

// done waits until NATS has the acknowledgement: else the event would be handled again.
func (s *sharing) done(m jetstream.Msg, e events.Event) {
	// The event is done, even if the client is being closed.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(s.client.ctx), readTimeout)
	defer cancel()
	s.logResult("an event is done", m.DoubleAck(ctx), "id", e.ID)
}

// logResult logs the result that was reported to NATS, or that reporting it failed.
func (s *sharing) logResult(what string, err error, args ...any) {
	if err != nil {
		s.log.Warn("cannot report to NATS, so the event may be handled again: "+what, append(args, "error", err)...)
		return
	}
	s.log.Debug(what, args...)
}

// pause is how long the event waits after the given try failed: a second, then twice
// as long each time, up to a minute.
func pause(try int) (d time.Duration) {
	b := &backoff.ExponentialBackOff{InitialInterval: time.Second, RandomizationFactor: 0.2, Multiplier: 2, MaxInterval: time.Minute}
	for range try {
		d = b.NextBackOff()
	}
	return d
}
