package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"healer/internal/data/keyset"
	"healer/internal/data/repairs"
	"healer/internal/data/repairs/permit"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/data/unblock"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// missedLimit bounds each part of resumeMissed, which other work of the agent waits for.
const missedLimit = 10 * time.Second

// appliedPoll is how often a subscription is looked at until it has passed a transaction.
const appliedPoll = 10 * time.Millisecond

// missed are rows that the apply worker of a subscription to provider has to update and does not find.
type missed struct {
	node, provider string
	rows           []engine.MissedRow
	peers          []bykey.Peer
	// lacked is a time at which the provider lacked the rows that were lent, although it had every
	// change that was committed before.
	lacked time.Time
	lent   []engine.MissedRow
}

// resumeMissed enables a subscription whose apply worker does not find a row that is not just late.
// After a crash Spock may have deleted it with a DELETE that it applied again: then the provider has
// the row, and it is copied. Where the provider lacks it too, it was deleted: it is put there for the
// one transaction, which does everything else that it has to do, and is removed at once.
//
// The provider must first have every change that the node may have applied. All rows are compared
// afterwards, because this may be interrupted.
func (c *chores) resumeMissed(ctx context.Context, w planner.World, r planner.Resumption, tried planner.Attempts) (done bool, err error) {
	sub := r.Subscription
	resume := func() (bool, error) { return c.engine.Resume(ctx, c.node, sub.Name) }
	m := &missed{node: c.node, provider: sub.Provider}
	if m.rows, err = c.engine.Missed(ctx, c.node, sub.Name); err != nil || len(m.rows) == 0 {
		return resume()
	}
	defer m.close(ctx)
	// Also if ctx has ended: nobody else knows that the rows are only lent.
	removing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*missedLimit)
	defer cancel()
	if err := c.bring(ctx, w, m); err != nil {
		err = errors.Join(err, m.takeBack(removing)) // some may be there
		done, again := resume()
		return done, errors.Join(err, again)
	}
	c.log.Warn("rows that an apply worker does not find are put there", "node", c.node, "subscription", sub.Name, "rows", len(m.rows), "deleted", len(m.lent))
	tried.Failed(r.Brought(), false, w.Now)
	if done, err = resume(); len(m.lent) == 0 {
		return done, err
	}
	if done {
		c.awaitPassed(ctx, sub)
	}
	return done, errors.Join(err, m.takeBack(removing))
}

// awaitPassed returns when the subscription has passed the transaction at which it had stopped, or does
// not do so in time.
func (c *chores) awaitPassed(ctx context.Context, sub topology.Subscription) {
	ctx, cancel := context.WithTimeout(ctx, missedLimit)
	defer cancel()
	for {
		at, err := c.engine.Progress(ctx, c.node, sub.Origin, false)
		if err == nil && at > sub.Progress || postgres.Pause(ctx, appliedPoll) != nil {
			return
		}
	}
}

// bring copies the missed rows from the provider, and lends those that it lacks.
func (c *chores) bring(ctx context.Context, w planner.World, m *missed) error {
	ctx, cancel := context.WithTimeout(ctx, missedLimit)
	defer cancel()
	repair := c.repairs.Begin(repairs.Purpose{Work: permit.Unblock, Node: c.node})
	for _, name := range []string{c.node, m.provider} {
		conn, err := c.servers[name].Session(ctx)
		if err != nil {
			return err
		}
		n, _ := w.Observation.Node(name)
		m.peers = append(m.peers, repair.Peer(n, conn))
	}
	var err error
	if m.lacked, err = c.engine.Clock(ctx, m.provider); err != nil {
		return err
	}
	var pairs []engine.Pair
	for _, n := range w.Observation.Nodes {
		if n.Name != m.provider {
			pairs = append(pairs, engine.Pair{From: n.Name, To: m.provider})
		}
	}
	if err := c.engine.Barrier(ctx, pairs); err != nil {
		return err
	}
	if err := c.engine.Owe(ctx, m.provider, c.node, c.node); err != nil {
		return err
	}
	if err := m.copy(ctx); err != nil {
		return err
	}
	lent := make([]unblock.LentRow, len(m.lent))
	for i, row := range m.lent {
		lent[i] = unblock.LentRow{Table: row.TableName, Values: row.Values, At: time.UnixMicro(row.At)}
	}
	return unblock.Lend(ctx, m.peers[0], m.provider, lent)
}

// copy puts the rows on the node that the provider has. lent are those that both lack. A row that has
// reached the node meanwhile may be deleted on the provider, and must not come back there.
func (m *missed) copy(ctx context.Context) error {
	for _, row := range m.rows {
		set := bykey.RowSet{Table: row.TableName, KeyColumns: row.Columns, Keys: []keyset.Key{row.Key}}
		differing, err := bykey.CompareRows(ctx, m.peers, set, noBarrier, bykey.Policy{ReportOnly: true})
		if err != nil {
			return err
		}
		switch {
		case len(differing) == 0:
			if !slices.ContainsFunc(row.Columns, func(c string) bool {
				return row.Values[c] == nil || *row.Values[c] != row.Key[slices.Index(row.Columns, c)]
			}) {
				m.lent = append(m.lent, row)
			}
		case slices.ContainsFunc(differing[0].Versions, func(v bykey.RowVersion) bool { return v.Node == m.node && !v.Present }):
			if _, err := bykey.CompareRows(ctx, m.peers, set, noBarrier, bykey.Policy{}); err != nil {
				return err
			}
		}
	}
	return nil
}

// noBarrier is for a subscription that is disabled: nothing passes it.
func noBarrier(context.Context) error { return nil }

// takeBack removes the lent rows, unless the provider has them by now.
func (m *missed) takeBack(ctx context.Context) error {
	for _, row := range m.lent {
		if _, err := bykey.CompareRows(ctx, m.peers, bykey.RowSet{
			Table: row.TableName, KeyColumns: row.Columns, Keys: []keyset.Key{row.Key},
			Deleted: []bykey.Deletion{{Holder: m.provider, Author: m.provider, At: m.lacked}},
		}, noBarrier, bykey.Policy{}); err != nil {
			return fmt.Errorf("a row of %s that was put on %s for an apply worker may still be there: %w", row.TableName, m.node, err)
		}
	}
	return nil
}

func (m *missed) close(ctx context.Context) {
	for _, p := range m.peers {
		_ = p.Conn.Close(context.WithoutCancel(ctx)) // the socket is closed whatever the error
	}
}
