package apply

import (
	"context"
	"math"

	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/topology"
)

// KeepOrder waits, as an apply worker does, until the target has the transactions of a third node on which the
// following changes build. The journal's trigger does the waiting, and gets the record only if that is needed, because
// it ends the batch. A record that is the last of its transaction is always written, since it may be all there is.
func (c *Calls) KeepOrder(ctx context.Context, after wal.After, last bool) error {
	return c.noteError(c.keepOrder(ctx, after, last))
}

func (c *Calls) keepOrder(ctx context.Context, after wal.After, last bool) error {
	if c.clashes.Referee != nil {
		return c.queueRecord(ctx, after.Row())
	}
	node, lsn, err := after.Awaited()
	if err == nil && c.peers[node] < lsn {
		err = c.readPeer(ctx, node)
	}
	switch reached := c.peers[node] >= lsn; {
	case err != nil, reached && !last:
		return err
	case reached:
		return c.queueRecord(ctx, after.Row())
	}
	if err := c.rowByRow(ctx); err != nil {
		return err
	}
	if err := c.record(ctx, after.Row()); err != nil {
		return err
	}
	c.peers[node] = max(c.peers[node], lsn)
	return nil
}

// queueRecord sends a record with the batch. A live origin's rows may keep changing hands, and round trips for each
// record would let its clients outrun the replay. The statements that follow check their rows again after the wait.
func (c *Calls) queueRecord(ctx context.Context, row wal.Tuple) error {
	if err := c.rowByRow(ctx); err != nil {
		return err
	}
	c.openTransaction()
	c.add(op{Kind: wal.MsgBegin, lsn: c.lsn, st: &c.insertRecord, params: [][]byte{row[0].Text, row[1].Text}})
	c.add(op{Kind: wal.MsgBegin, lsn: c.lsn, st: &c.deleteRecord, params: [][]byte{row[0].Text}})
	return nil
}

// peerSQL selects the progress of the origins $1. It leaves out their last commit, which may not be visible yet.
const peerSQL = `SELECT coalesce(pg_catalog.pg_replication_origin_progress(roname, false) - 1, '0/0')
	FROM pg_catalog.pg_replication_origin WHERE roname = ANY ($1::text[])`

// readPeer first applies the complete transactions, for which the node's apply worker may be waiting in turn.
func (c *Calls) readPeer(ctx context.Context, node string) error {
	if err := c.drained(ctx); err != nil {
		return err
	}
	var origins []string
	for origin, author := range c.s.Target.Authors {
		if author == node {
			origins = append(origins, origin)
		}
	}
	got, err := db.Query(ctx, c.s.conn, peerSQL, db.TextArray(origins))
	switch {
	case err != nil:
		return c.s.wrap(err)
	case len(got) == 0:
		c.peers[node] = math.MaxUint64
	default:
		c.peers[node], err = topology.ParseLSN(string(got[0][0]))
	}
	return err
}
