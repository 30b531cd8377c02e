package roaming

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/internal/concurrent/beat"
)

const (
	// pace is the mean pause between two turns of a client.
	pace = 180 * time.Millisecond
	// turnLimit outlasts a commit that is confirmed over a late link.
	turnLimit = 10 * time.Second
	// accounts is how many a tenant has. With three, each transfer shares one with the transfer before it.
	accounts = 3
	// firstDelete is how many writes a row gets before it may be deleted. An INSERT that overtakes the DELETE can stop
	// its link, and while that stands, no UPDATE overtakes another.
	firstDelete = 35
)

// client is the only writer of its rows. It keeps a session on each node that it uses.
type client struct {
	opts     Options
	id       int
	table    string
	home     string
	dice     *rand.Rand
	sessions map[string]*session.Kept
	trail    trail
	eased    *atomic.Bool
	writes   session.Log[Write]
	// trouble has why it did not write in each turn.
	trouble session.Log[error]
}

func (c *client) String() string { return fmt.Sprintf("client %d of %s", c.id, c.table) }

func (c *client) run(ctx context.Context) {
	for _, n := range c.opts.Nodes {
		c.sessions[n.Name] = &session.Kept{On: n.On}
		defer c.sessions[n.Name].Close()
	}
	for beat.Sleep(ctx, c.pause()) {
		c.trouble.Add(c.turn(ctx))
	}
}

func (c *client) pause() time.Duration {
	pause := session.Pause(c.dice, pace)
	if c.eased.Load() {
		pause *= 4
	}
	return pause
}

// turn makes one write, if a node is fit for it.
func (c *client) turn(ctx context.Context) error {
	ctx, cancel := session.Turn(ctx, turnLimit)
	defer cancel()
	current := c.trail.latest().Node
	if wanted := c.wanted(current); wanted != current && c.admit(ctx, wanted) == nil {
		return c.write(ctx, wanted, false)
	}
	err := c.admit(ctx, current)
	if err == nil {
		return c.write(ctx, current, false)
	}
	// A tenant insists on one node, so that some arrive at a laggard as soon as that lets them.
	if refuge := c.beside(current, c.id); c.table == account && c.mayMove(ctx, current, refuge) {
		return c.write(ctx, refuge, true)
	}
	return err
}

// wanted returns where the client would like to write. A row stays for some writes, so that a late change can meet it.
func (c *client) wanted(current string) string {
	switch {
	case c.table == account:
		return c.home
	case c.dice.IntN(5) < 2:
		return c.beside(current, c.dice.Int())
	}
	return current
}

// beside returns one of the other nodes.
func (c *client) beside(node string, choice int) string {
	others := slices.DeleteFunc(c.opts.Names(), func(n string) bool { return n == node })
	return others[choice%len(others)]
}

// admit returns nil if the node is /writable, and has shown the client's latest write.
func (c *client) admit(ctx context.Context, node string) error {
	if err := c.open(ctx, node); err != nil {
		return err
	}
	if c.trail.endsOn(node) {
		return nil
	}
	s, err := c.read(ctx, c.sessions[node].Conn, c.trail[0].Number)
	if err != nil {
		c.sessions[node].Close()
		return err
	}
	c.trail = c.trail.settle(node, s)
	if !c.trail.shownBy(s) {
		return fmt.Errorf("%s shows %v after %s", node, s.Rows, c.trail.latest())
	}
	return nil
}

// mayMove reports whether a tenant may leave its node. It asks for /writable once the agent knows of the failure.
func (c *client) mayMove(ctx context.Context, from, to string) bool {
	failed := c.opts.Agents.Failed(ctx, to)
	if !slices.Contains(failed, from) {
		return false
	}
	if c.opts.Quorum && c.trail.coveredBy(failed) {
		return c.open(ctx, to) == nil
	}
	return c.admit(ctx, to) == nil
}

// open returns nil if the node is /writable, and the client has a session there.
func (c *client) open(ctx context.Context, node string) error {
	if !c.opts.Agents.Writable(ctx, node) {
		return fmt.Errorf("%s is not /writable", node)
	}
	if c.sessions[node].Conn != nil {
		return nil
	}
	if err := c.sessions[node].Open(ctx); err != nil {
		return err
	}
	return c.open(ctx, node) // the answer may be from before a restart of the server
}

// write draws a write, makes it and records it.
func (c *client) write(ctx context.Context, node string, moved bool) error {
	w := writeOn(node)
	w.Number, w.Moved = len(c.writes.All())+1, moved
	w.Command, w.IDs, w.Amounts = c.draw()
	err := c.opts.Make(&w.Attempt, func() (history.Outcome, error) { return c.transact(ctx, c.sessions[node].Conn, &w) })
	if err != nil {
		c.sessions[node].Close()
	}
	c.trail = c.trail.after(w)
	c.writes.Add(w)
	return err
}

func (c *client) draw() (command string, ids, amounts []int) {
	amount := 1 + c.dice.IntN(999)
	absent := len(c.trail.latest().Left) == 0
	deletes := c.table != counter && len(c.writes.All()) >= firstDelete
	switch {
	case c.table == account && absent:
		return insertRows, []int{0, 1, 2}, make([]int, accounts)
	case c.table == account:
		return updateRows, c.dice.Perm(accounts)[:2], []int{-amount, amount}
	case absent:
		return insertRows, []int{0}, []int{amount}
	case deletes && c.dice.IntN(5) == 0:
		return deleteRows, []int{0}, nil
	}
	return updateRows, []int{0}, []int{amount}
}
