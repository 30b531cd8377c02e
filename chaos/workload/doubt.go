package workload

import (
	"context"
	"time"

	"healer/chaos/history"
	"healer/internal/concurrent/beat"
)

// backend identifies a session on its server by process id and start time, because
// process ids are reused.
type backend struct {
	pid   int32
	began time.Time
}

const backendSQL = `select pid, backend_start from pg_stat_activity`

// doubt is a transaction whose client does not know whether it happened.
type doubt struct {
	*transaction
	// on is the session that sent it.
	on backend
	// phases: it may have been prepared.
	phases bool
}

// settled reports whether the outcome of the client's last transaction is known. The
// client queries its server when the session that sent it has ended: before that it could
// still be committed. The result is used for the rows that it had reserved; the history
// still has unknown, as an application would not know either.
func (c *client) settled(ctx context.Context) bool {
	if c.doubt == nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, c.opts.OpLimit)
	defer cancel()
	d := c.doubt
	var lives, prepared, there bool
	err := c.Conn.QueryRow(ctx, `select exists (`+backendSQL+` where pid = $1 and backend_start = $2),
		exists (select from pg_prepared_xacts where gid = $3)`, d.on.pid, d.on.began, d.gid()).Scan(&lives, &prepared)
	if err != nil || lives {
		return false
	}
	if prepared {
		if _, err := c.Conn.Exec(ctx, d.verb()+" prepared "+quote(d.gid())); err != nil {
			return false
		}
		d.Outcome, err = d.ended()
		d.Error = ""
		if err != nil {
			d.Error = err.Error()
		}
	}
	// A separate statement: the session may have ended after the snapshot of the first
	// one.
	if err := c.Conn.QueryRow(ctx, `select exists (select from `+Namespace+`.entries where node = $1 and client = $2 and sequence = $3)`,
		d.Node, d.Client, d.Sequence).Scan(&there); err != nil {
		return false
	}
	c.board.settle(history.ClientID(d.Node, d.Client), d.Sequence, there)
	if d.phases {
		c.record(d.transaction)
	}
	c.doubt = nil
	return true
}

// isOpen reports whether the client may write: its node's accounts exist, or it is the
// client that creates them.
func (c *client) isOpen(ctx context.Context) bool {
	if c.opened {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, c.opts.OpLimit)
	defer cancel()
	err := c.Conn.QueryRow(ctx, `select exists (select from `+Namespace+`.account where node = $1)`, c.node.Name).Scan(&c.opened)
	return err == nil && (c.opened || c.number == 0)
}

// finish settles the last transaction if possible, and disconnects.
func (c *client) finish(ctx context.Context) {
	// It connects in any case: a server that has just come back may have something to roll back.
	for ctx.Err() == nil && c.connected(ctx) && !c.settled(ctx) {
		beat.Sleep(ctx, retryPause)
	}
	if d := c.doubt; d != nil && d.phases {
		c.doubt = nil
		c.record(d.transaction)
	}
	c.Close()
}

// resume finds out where a new connection's server stands: it may be a standby or a backup without the client's
// last transactions. One of these may still be prepared there, and is rolled back, as a transaction manager does with
// what it has forgotten.
func (c *client) resume(ctx context.Context) error {
	var prepared []string
	err := c.Conn.QueryRow(ctx, `select (select coalesce(max(sequence), 0) from `+Namespace+`.entries where node = $1 and client = $2),
		array(select gid from pg_prepared_xacts where starts_with(gid, $3)) where not pg_is_in_recovery()`,
		c.node.Name, c.number, gidPrefix+history.ClientID(c.node.Name, c.number)+"/").Scan(&c.found, &prepared)
	for _, gid := range prepared {
		if err == nil && (c.doubt == nil || c.doubt.gid() != gid) {
			_, err = c.Conn.Exec(ctx, "rollback prepared "+quote(gid))
		}
	}
	return err
}
