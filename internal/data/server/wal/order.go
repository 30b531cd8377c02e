package wal

import (
	"context"
	"errors"
	"strconv"

	"healer/internal/sql/db"
	"healer/topology"
)

// Deciding whether a column was altered before or after a change needs the commit order. Transaction ids do not show it,
// because they are assigned before the table is locked. Commit timestamps do not either, because they come from different
// nodes. pgoutput omits transactions without row changes, such as DDL, so the WAL is decoded a second time with test_decoding.

// orderAlterations determines which attributes were altered before the transaction that is being read, and which after it.
func (c *Catalog) orderAlterations(ctx context.Context, attrs []attribute) error {
	if c.stream.follows != nil {
		return nil // decoding all WAL that the slot retains would stall the stream
	}
	var wanted []Alteration
	for _, a := range attrs {
		if _, known := c.commits[a.altered]; a.era == eraUnknown && a.altered.At != 0 && !known {
			wanted = append(wanted, a.altered)
		}
	}
	if err := c.locate(ctx, wanted); err != nil {
		return err
	}
	for i, a := range attrs {
		end, known := c.commits[a.altered]
		switch {
		case a.era != eraUnknown || !known || a.altered.At == c.stream.time: // the last test: altered by this same transaction
		case end <= c.stream.commit:
			attrs[i].era = eraBefore
		default:
			attrs[i].era = eraAfter
		}
	}
	return nil
}

// commitsSQL selects the end LSN of each given transaction, or 0/0 if it ended before the slot's confirmed_flush_lsn. A
// subtransaction is matched by its commit timestamp.
const commitsSQL = `WITH c AS MATERIALIZED (
	SELECT lsn, xid, substring(encode(data, 'escape') FROM '\(at (.*)\)')::timestamptz AS at
	FROM pg_logical_slot_peek_binary_changes($1, NULL, NULL, 'include-timestamp', 'on') WHERE substr(data, 1, 7) = 'COMMIT '
)
SELECT coalesce((SELECT c.lsn FROM c WHERE c.xid = w.id OR c.at = w.at ORDER BY c.xid = w.id DESC, c.lsn LIMIT 1), '0/0')
FROM unnest($2::xid[], $3::timestamptz[]) WITH ORDINALITY AS w(id, at, i) ORDER BY w.i`

// locate finds the commit LSNs of alterations, and caches them in commits.
func (c *Catalog) locate(ctx context.Context, wanted []Alteration) error {
	if len(wanted) == 0 {
		return nil
	}
	ids, times := make([]string, len(wanted)), make([]string, len(wanted))
	for i, w := range wanted {
		ids[i], times[i] = strconv.FormatInt(w.XID, 10), db.Timestamp(w.At)
	}
	// Force a WAL flush: only flushed WAL is decoded, and a migration may have been committed asynchronously.
	if _, err := db.Query(ctx, c.conn, `SELECT set_config('synchronous_commit', 'local', true), pg_logical_emit_message(true, 'healer', '')`); err != nil {
		return err
	}
	slot := []byte("healer_order_" + string(number(c.conn.PID())) + "_s")
	if _, err := db.Query(ctx, c.conn, `SELECT pg_copy_logical_replication_slot($1, $2, true, 'test_decoding')`, []byte(c.stream.Slot()), slot); err != nil {
		return err
	}
	got, err := db.Query(ctx, c.conn, commitsSQL, slot, db.TextArray(ids), db.TextArray(times))
	if err != nil {
		return err // the error has already dropped the temporary slot
	}
	_, err = db.Query(ctx, c.conn, `SELECT pg_drop_replication_slot($1)`, slot)
	for i, r := range got {
		end, bad := topology.ParseLSN(string(r[0]))
		c.commits[wanted[i]], err = end, errors.Join(err, bad)
	}
	return err
}
