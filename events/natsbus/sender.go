package natsbus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"healer/events"
	"healer/events/natsbus/internal/outbox"
)

const (
	// noStream is a name that no stream has: a message that expects it reaches
	// the subscribers of its subject but no stream.
	noStream = "-"
	// announceBatch is how many events are announced before acknowledgements
	// are read again.
	announceBatch = 256
	// stuckAfter is how long the stream may take before it is logged.
	stuckAfter = 5 * time.Second
	// maxBadReads is how often reading an event from the disk is tried.
	maxBadReads = 3
	// codeHeaderTooLarge is JetStream's JSStreamHeaderExceedsMaximumErr.
	codeHeaderTooLarge jetstream.ErrorCode = 10097
)

// sender sends the events in the outbox to the stream. One goroutine runs it; only
// that one uses the fields below the line.
//
// Invariant, by which the stream has the order of Publish: a message without the
// noStream header is sent only when all before it are acknowledged.
type sender struct {
	client *Client
	box    *outbox.Box
	stream *stream
	log    *slog.Logger
	// retry receives a value when sending may succeed again: there is a connection, or
	// a leader.
	retry <-chan struct{}
	// unkept has messages that could not be put into the outbox.
	unkept chan outbox.Message
	// draining receives the channel to close when the outbox is empty.
	draining chan chan struct{}
	inbox    string
	acks     chan *nats.Msg

	// ------
	head      outbox.Entry // the event being sent; Seq 0 is none
	announced uint64       // events up to this one were sent at least once
	wait      *backoff.ExponentialBackOff
	resend    *time.Timer
	since     time.Time // when head was first sent
	badReads  int       // how often head could not be read
	stuck     bool      // it was logged that the stream does not acknowledge
	emptied   chan struct{}
}

func newSender(c *Client, box *outbox.Box, st *stream, retry <-chan struct{}) (*sender, error) {
	s := &sender{
		client: c, box: box, stream: st, log: c.log, retry: retry,
		unkept: make(chan outbox.Message, 64), draining: make(chan chan struct{}),
		inbox: c.nc.NewInbox() + ".", acks: make(chan *nats.Msg, 64),
		// The longest pause adds to the time that an event needs when the stream has lost its leader.
		wait:   &backoff.ExponentialBackOff{InitialInterval: 500 * time.Millisecond, RandomizationFactor: 0.2, Multiplier: 1.5, MaxInterval: time.Second},
		resend: time.NewTimer(time.Hour),
	}
	s.resend.Stop()
	// The events of an earlier process were announced by that; only new ones are.
	for e, ok := box.After(0); ok; e, ok = box.After(s.announced) {
		s.announced = e.Seq
	}
	if _, err := c.nc.ChanSubscribe(s.inbox+"*", s.acks); err != nil {
		return nil, fmt.Errorf("subscribe to acknowledgements: %w", err)
	}
	return s, nil
}

// run sends until ctx ends.
func (s *sender) run(ctx context.Context) {
	defer s.resend.Stop()
	for {
		s.advance()
		s.announce()
		select {
		case <-ctx.Done():
			return
		case <-s.box.Changed():
		case m := <-s.unkept:
			// Best effort: the caller has its error.
			_ = s.client.nc.PublishMsg(message(m))
		case done := <-s.draining:
			s.emptied = done
		case <-s.retry:
			s.wait.Reset()
			s.sendHead()
		case <-s.resend.C:
			s.timeout()
			s.sendHead()
		case m := <-s.acks:
			s.acknowledge(m)
		}
	}
}

// advance begins with the next event when none is being sent.
func (s *sender) advance() {
	for s.head.Seq == 0 {
		head, ok := s.box.After(0)
		if !ok {
			s.resend.Stop()
			if s.emptied != nil {
				close(s.emptied)
				s.emptied = nil
			}
			return
		}
		s.head, s.since, s.badReads = head, time.Now(), 0
		s.wait.Reset()
		s.sendHead()
	}
}

// sendHead sends the event whose turn it is and sets the time for the next
// attempt. An unreadable or oversized event is dropped, because it would block all
// others for ever.
func (s *sender) sendHead() {
	if s.head.Seq == 0 {
		return
	}
	s.resend.Reset(s.wait.NextBackOff())
	if !s.client.Connected() {
		return // the connection's return, or the timer, sends again
	}
	m, err := s.box.Read(s.head)
	if err != nil {
		s.badReads++
		if s.badReads == maxBadReads {
			s.drop(err)
		}
		return
	}
	msg := message(m)
	msg.Reply = s.inbox + strconv.FormatUint(s.head.Seq, 36)
	err = s.client.nc.PublishMsg(msg)
	switch {
	case err == nil:
		s.announced = max(s.announced, s.head.Seq)
	case errors.Is(err, nats.ErrMaxPayload), errors.Is(err, nats.ErrBadSubject):
		s.drop(err)
	default:
		// The connection was lost just now.
	}
}

// drop removes the event whose turn it is without delivering it.
func (s *sender) drop(err error) {
	s.log.Error("event cannot be delivered and is dropped", "id", s.head.ID, "error", err)
	s.done()
}

// done removes the event whose turn it is from the outbox.
func (s *sender) done() {
	s.announced = max(s.announced, s.head.Seq)
	s.box.Ack(s.head.Seq)
	s.head = outbox.Entry{}
}

// announce sends the events that wait for their turn, only to subscribers.
func (s *sender) announce() {
	for range announceBatch {
		e, ok := s.box.After(max(s.announced, s.head.Seq))
		if !ok {
			return
		}
		if !s.client.Connected() {
			return
		}
		if m, err := s.box.Read(e); err == nil {
			msg := message(m)
			msg.Header.Set(nats.ExpectedStreamHdr, noStream)
			if err := s.client.nc.PublishMsg(msg); errors.Is(err, nats.ErrReconnectBufExceeded) {
				return
			}
		}
		s.announced = e.Seq
	}
	// More are waiting: the resend timer or the next ack calls announce again.
}

// timeout notes that no acknowledgement came in time. For a while everything that
// waits is announced again: subscribers of a server that died have missed what was
// announced until they found another, and the stream may not have that before it has
// a new leader, seconds later.
func (s *sender) timeout() {
	s.stream.check()
	if s.head.Seq != 0 && time.Since(s.since) < stuckAfter {
		s.announced = min(s.announced, s.head.Seq)
	}
	if s.stuck || s.head.Seq == 0 || !s.client.Connected() || time.Since(s.since) < stuckAfter {
		return
	}
	s.stuck = true
	s.log.Warn("the NATS stream does not acknowledge events; they are kept and will be sent again", "stream", s.stream.name)
}

// ack is JetStream's answer to a message.
type ack struct {
	Error     *jetstream.APIError `json:"error"`
	Stream    string              `json:"stream"`
	Sequence  uint64              `json:"seq"`
	Duplicate bool                `json:"duplicate"`
}

// acknowledge handles an answer. One to an earlier event, or to an earlier attempt
// which failed, changes nothing: the timer sends again.
func (s *sender) acknowledge(m *nats.Msg) {
	seq, err := strconv.ParseUint(strings.TrimPrefix(m.Subject, s.inbox), 36, 64)
	if err != nil || seq != s.head.Seq || seq == 0 {
		return
	}
	if m.Header.Get("Status") != "" {
		// No stream has the subject, or it has no leader.
		s.stream.check()
		return
	}
	var a ack
	if err := json.Unmarshal(m.Data, &a); err != nil {
		s.log.Warn("acknowledgement cannot be read", "id", s.head.ID, "error", err)
		return
	}
	switch {
	case a.Error == nil && a.Stream == events.Stream(s.client.cluster) && a.Sequence > 0:
		if s.stuck {
			s.stuck = false
			s.log.Info("stream acknowledges events again", "stream", a.Stream)
		}
		s.done()
	case a.Error != nil && (a.Error.ErrorCode == jetstream.JSErrCodeStreamMessageExceedsMaximum || a.Error.ErrorCode == codeHeaderTooLarge):
		s.drop(a.Error)
	case a.Error != nil:
		s.log.Debug("stream refuses an event for now", "id", s.head.ID, "error", a.Error)
		s.stream.check()
	default:
		s.log.Warn("event was acknowledged by another stream", "id", s.head.ID, "stream", a.Stream)
	}
}

// sendUnkept sends a message once that is not in the outbox, if there is room for it.
func (s *sender) sendUnkept(m outbox.Message) {
	select {
	case s.unkept <- m:
	default:
	}
}

// drain waits until the outbox is empty or ctx ends.
func (s *sender) drain(ctx context.Context) {
	done := make(chan struct{})
	select {
	case s.draining <- done:
	case <-ctx.Done():
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}
