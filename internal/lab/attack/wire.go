package attack

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
)

// Side is a direction of the protocol.
type Side int

const (
	// Sent means the messages of the client.
	Sent Side = iota
	// Received means the messages of the server.
	Received
	sides
)

// Strike ends something when a connection has reached the message at which it shall be
// cut. The connection is closed when it returns.
type Strike func(w *Wire) error

// Plan says at which message of a connection to strike. The messages of one side are
// counted from 1, including those of the startup. Zero means never; the messages are
// counted all the same.
type Plan struct {
	Side   Side
	At     int
	Strike Strike
}

// ErrCut is the client's error on a connection that was cut.
var ErrCut = errors.New("the connection was cut")

// Wire is a client's connection to a server which recognizes the protocol's messages.
type Wire struct {
	*net.TCPConn
	plan Plan

	mu     sync.Mutex
	counts [sides]counter
	cut    error
}

// counter finds the ends of messages in a stream of bytes.
type counter struct {
	messages int
	// head holds the part of the next message's header that has arrived, left is the
	// number of missing bytes of its body.
	head []byte
	left int
	// bare is set while messages have no type byte, which is so for the client's first
	// one.
	bare bool
}

// NewWire wraps a TCP connection on which nothing was sent yet.
func NewWire(c net.Conn, plan Plan) (*Wire, error) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return nil, fmt.Errorf("%T is no TCP connection", c)
	}
	w := &Wire{TCPConn: tcp, plan: plan}
	w.counts[Sent].bare = true
	return w, nil
}

// Messages returns how many messages of a side have passed.
func (w *Wire) Messages(side Side) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.counts[side].messages
}

// Struck reports whether the plan's moment has come; it is false for a nil Wire.
func (w *Wire) Struck() bool {
	if w == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.cut != nil
}

// Write implements net.Conn.
func (w *Wire) Write(b []byte) (int, error) {
	pass, strike, err := w.measure(Sent, b)
	if err != nil {
		return 0, err
	}
	n, err := w.TCPConn.Write(b[:pass])
	if err != nil || !strike {
		return n, err
	}
	return n, w.strike()
}

// Read implements net.Conn. Everything that the server sent after the message is dropped.
func (w *Wire) Read(b []byte) (int, error) {
	n, err := w.TCPConn.Read(b)
	pass, strike, cut := w.measure(Received, b[:n])
	if cut != nil {
		return 0, cut
	}
	if strike {
		return pass, w.strike()
	}
	return pass, err
}

// measure counts the messages in b and returns how much of it passes, and whether to
// strike after that, which happens once.
func (w *Wire) measure(side Side, b []byte) (pass int, strike bool, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cut != nil {
		return 0, false, w.cut
	}
	at := 0
	if side == w.plan.Side {
		at = w.plan.At
	}
	pass = w.counts[side].count(b, at)
	if at > 0 && w.counts[side].messages == at {
		w.cut = ErrCut
		return pass, true, nil
	}
	return pass, false, nil
}

// count reads bytes, up to the end of message number limit unless that is zero, and
// returns how many.
func (c *counter) count(b []byte, limit int) (n int) {
	for n < len(b) {
		if c.left == 0 {
			c.head = append(c.head, b[n])
			n++
			if c.bare && len(c.head) == 4 {
				c.left = int(binary.BigEndian.Uint32(c.head)) - 4
			} else if len(c.head) == 5 {
				c.left = int(binary.BigEndian.Uint32(c.head[1:])) - 4
			} else {
				continue
			}
			c.head = c.head[:0]
		} else {
			take := min(c.left, len(b)-n)
			c.left -= take
			n += take
		}
		if c.left == 0 {
			c.bare = false
			c.messages++
			if c.messages == limit {
				return n
			}
		}
	}
	return n
}

func (w *Wire) strike() error {
	err := ErrCut
	if w.plan.Strike != nil {
		if serr := w.plan.Strike(w); serr != nil {
			err = fmt.Errorf("%w; the strike failed: %w", ErrCut, serr)
		}
	}
	_ = w.TCPConn.Close()
	w.mu.Lock()
	w.cut = err
	w.mu.Unlock()
	return err
}

// Hangup closes the connection as the end of the client's process does, and waits until
// the server has processed all that it received and closed its end.
func Hangup(w *Wire) error {
	if err := w.TCPConn.CloseWrite(); err != nil {
		return err
	}
	_, err := io.Copy(io.Discard, w.TCPConn)
	return err
}
