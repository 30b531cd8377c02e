package wal

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// The source is asked about at most askAtOnce subtransactions in one query, and has askLimit to answer it.
const askAtOnce, askLimit = 50_000, 10 * time.Second

// Server runs a query that selects one JSON value.
type Server interface {
	JSON(ctx context.Context, into any, sql string, args ...any) error
}

// rollbacks adds the Stream Abort messages that PostgreSQL leaves out.
//
// The server reports the rollback of a subtransaction only if that had changes in memory at the end of a block
// (ReorderBufferTruncateTXN in reorderbuffer.c). One that was spilled to disk, and read back in several parts, has none
// left by then. So its rows are sent, and never taken back.
type rollbacks struct {
	source Server
	// sender is the walsender's process id, and slot what it streams.
	sender uint32
	slot   string
	// open has the streamed transactions that have not ended, and block the one whose changes are arriving.
	open  map[uint32]authors
	block authors
}

// authors has the ids under which a transaction has changed rows, except those that are known to be rolled back.
type authors map[uint32]struct{}

// pass appends a batch to the sink. All its commits share one round trip, and need none without subtransactions.
func (r *rollbacks) pass(ctx context.Context, batch chunk, sink Sink) error {
	aborted, err := r.aborted(ctx, r.follow(batch))
	if err != nil {
		return fmt.Errorf("cannot find out which savepoints of a transaction were rolled back: %w", err)
	}
	for ; err == nil && batch.next < len(batch.ends); batch.next++ {
		if m := batch.message(); MsgKind(m[0]) == msgStreamCommit {
			err = r.commit(m, aborted, sink)
		} else {
			err = sink.Append(m)
		}
	}
	return err
}

// follow returns the subtransactions that seem to commit in a batch.
func (r *rollbacks) follow(batch chunk) (doubtful []uint32) {
	for ; batch.next < len(batch.ends); batch.next++ {
		w := wire{b: batch.message()}
		kind := MsgKind(w.byte("kind"))
		if kind == msgStreamStop {
			r.block = nil
			continue
		}
		switch xid := w.uint32("xid"); kind {
		case msgStreamStart:
			if r.open[xid] == nil {
				r.open[xid] = authors{}
			}
			r.block = r.open[xid]
		case MsgInsert, MsgUpdate, MsgDelete, MsgTruncate:
			if r.block != nil {
				r.block[xid] = struct{}{}
			}
		case msgStreamAbort:
			undone := w.uint32("subtransaction") // or xid itself
			delete(r.open[xid], undone)
			delete(r.open, undone)
		case msgStreamCommit:
			ids := slices.Sorted(maps.Keys(r.open[xid]))
			doubtful = append(doubtful, slices.DeleteFunc(ids, func(id uint32) bool { return id == xid })...)
		default:
		}
	}
	return doubtful
}

// abortedSQL selects which of the subtransactions $1 were rolled back, after their transactions' commits were decoded.
//
// A rollback marks the subtransaction and all within it as aborted before its session goes on. So any other has
// committed, although it is 'in progress' while the commit waits for this very confirmation. Each id gets the epoch
// that puts it nearest to the present. The walsender shows that the answer is from the server that sent the rows.
const abortedSQL = `SELECT jsonb_build_object(
	'aborted', jsonb_agg(id) FILTER (WHERE status = 'aborted'),
	'known', count(status) = count(*)
		AND EXISTS (SELECT FROM pg_get_replication_slots() WHERE active_pid = $2 AND slot_name = $3))
FROM (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint) s(present), unnest($1::bigint[]) id,
	pg_xact_status((present + (id - present)::bit(32)::int)::text::xid8) status`

func (r *rollbacks) aborted(ctx context.Context, doubtful []uint32) (map[uint32]bool, error) {
	aborted := map[uint32]bool{}
	for ids := range slices.Chunk(doubtful, askAtOnce) {
		var answer struct {
			Aborted []uint32
			Known   bool
		}
		asking, cancel := context.WithTimeout(ctx, askLimit)
		err := r.source.JSON(asking, &answer, abortedSQL, ids, r.sender, r.slot)
		cancel()
		if err != nil {
			return nil, err
		}
		if !answer.Known {
			return nil, errors.New("the server no longer streams that transaction")
		}
		for _, id := range answer.Aborted {
			aborted[id] = true
		}
	}
	return aborted, nil
}

// commit appends a Stream Commit message, after the aborts that are missing.
func (r *rollbacks) commit(message []byte, aborted map[uint32]bool, sink Sink) error {
	w := wire{b: message[1:]}
	xid := w.uint32("xid")
	left := r.open[xid]
	delete(r.open, xid)
	for id := range left {
		if !aborted[id] {
			continue
		}
		delete(left, id)
		if err := sink.Append(streamAbort(xid, id)); err != nil {
			return err
		}
	}
	if len(left) == 0 { // a node's progress never reaches a transaction without changes, so nothing may wait for that
		return sink.Append(streamAbort(xid, xid))
	}
	return sink.Append(message)
}

func streamAbort(xid, subtransaction uint32) []byte {
	message := binary.BigEndian.AppendUint32([]byte{byte(msgStreamAbort)}, xid)
	return binary.BigEndian.AppendUint32(message, subtransaction)
}
