package workload

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/internal/concurrent/beat"
)

// retryPause is how long a client waits before it connects again.
const retryPause = 20 * time.Millisecond

// client is one application at a server. It runs one transaction after the other.
type client struct {
	node   Node
	number int
	// keyed: its journal rows have a key, so that a recovery can apply many transactions
	// at a time.
	keyed bool
	opts  *Options
	board *board
	dice  *rand.Rand
	// orders go before its own choices.
	orders chan order

	session.Kept
	// backend identifies the session on the server.
	backend backend
	// doubt is the last transaction while its outcome is unknown.
	doubt *doubt
	// opened is set when the node's accounts exist.
	opened   bool
	sequence int64
	// found is as in history.Transaction.
	found int64

	log session.Log[history.Transaction]
}

func newClient(n Node, index, number int, o *Options, b *board) *client {
	return &client{
		node: n, number: number, keyed: (uint64(index)+o.Seed)%2 == 0, opts: o, board: b, //nolint:gosec // a small number
		Kept:   session.Kept{On: n.On},
		orders: make(chan order),
		dice:   rand.New(rand.NewPCG(o.Seed, uint64(index)<<32|uint64(number))), //nolint:gosec // dice
	}
}

// run writes until ctx ends.
func (c *client) run(ctx context.Context) {
	defer c.Close()
	for ctx.Err() == nil {
		if !c.connected(ctx) {
			beat.Sleep(ctx, retryPause)
			continue
		}
		if c.settled(ctx) && c.isOpen(ctx) {
			c.next(ctx)
		}
		beat.Sleep(ctx, c.opts.Pace)
	}
}

// connected connects if there is no connection.
func (c *client) connected(ctx context.Context) bool {
	if c.Conn != nil && !c.Conn.IsClosed() {
		return true
	}
	c.Close()
	ctx, cancel := context.WithTimeout(ctx, c.opts.OpLimit)
	defer cancel()
	if c.Open(ctx) != nil {
		return false
	}
	// A client that does not know its backend must not write, because it could not check
	// later whether the session has ended.
	err := c.Conn.QueryRow(ctx, backendSQL+` where pid = pg_backend_pid()`).Scan(&c.backend.pid, &c.backend.began)
	if err != nil || c.resume(ctx) != nil {
		c.Close()
		return false
	}
	return true
}

// since returns the offset from the start of the run.
func (c *client) since() time.Duration { return time.Since(c.opts.Start) }

// errRollback is the error of a transaction that was rolled back on purpose.
var errRollback = errors.New("rolled back on purpose")
