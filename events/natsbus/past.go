package natsbus

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/events/natsbus/internal/outbox"
	"healer/internal/codes"
)

// pastTimeout is how long Past waits for a stream that sends nothing.
const pastTimeout = 10 * time.Second

// Past delivers the stored events that f selects, oldest first and no id twice, and
// returns when there are no more; for a Filter that begins now there are none. It ends
// with the first error of handle, which may take its time. It returns a Fault when there
// is no stream, or no answer from it.
func (c *Client) Past(ctx context.Context, f events.Filter, handle func(events.Event) error) error {
	if err := f.Check(); err != nil {
		return patternFault(err)
	}
	if _, replay := f.From.Replay(); !replay {
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	past, failed := make(chan item), make(chan error)
	h := newHistory(c, f, past)
	h.failed = func(err error) {
		select {
		case failed <- err:
		case <-ctx.Done():
		}
	}
	ended := make(chan struct{})
	if err := c.start(func() { defer close(ended); h.run(ctx) }); err != nil {
		return err
	}
	err := (&pastReader{stream: h.stream, filter: f, handle: handle, seen: outbox.NewRecent(seenIDs)}).run(ctx, past, failed)
	cancel()
	<-ended
	return err
}

// pastReader delivers the events of one history.
type pastReader struct {
	stream string
	filter events.Filter
	handle func(events.Event) error
	seen   *outbox.Recent
}

func (p *pastReader) run(ctx context.Context, past <-chan item, failed <-chan error) error {
	idle := time.NewTimer(pastTimeout)
	defer idle.Stop()
	last := errors.New("NATS does not answer")
	for {
		select {
		case m := <-past:
			if e := m.event; e != nil && p.filter.Matches(e.Kind()) && p.seen.Add(e.ID) {
				if err := p.handle(*e); err != nil {
					return err
				}
			}
			if m.caughtUp {
				return nil
			}
			idle.Reset(pastTimeout)
		case last = <-failed:
			if errors.Is(last, jetstream.ErrStreamNotFound) {
				return codes.New("stream_missing").
					Errorf("cannot read past events, because NATS has no stream %s", p.stream)
			}
		case <-idle.C:
			return codes.New("stream_silent").Transient().
				Errorf("past events cannot be read from stream %s: %w", p.stream, explain(last))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func patternFault(err error) error {
	return codes.New("event_pattern").Remedy("such as \"recovery.*\" or \">\"").Wrap(err)
}
