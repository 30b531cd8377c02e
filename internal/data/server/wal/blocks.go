package wal

import (
	"cmp"

	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/topology"
)

// pageHeaderBytes is the most that lies between the end of a WAL record and the start of the next.
const pageHeaderBytes = 40

// blocks notices when PostgreSQL may decode a streamed transaction with outdated table definitions.
//
// The commit of a migration adds a catalog snapshot to the changes of every open transaction, at its own LSN. When the
// server meets a change that has been rolled back meanwhile, it discards the rest of the block, with those snapshots
// (ReorderBufferResetTXN in reorderbuffer.c). Later rows then silently lack a new column. A block tells the LSNs of its
// first and last change, so a snapshot was used if its migration lies within a block, and not between two.
type blocks struct {
	// journal is the OID of the table in which migrations are recorded.
	journal uint32
	// migrated is where the latest migration committed. At first it is the start of the stream, before which any may have.
	migrated topology.LSN
	// open has the unfinished transactions by their ids, and the one that is not streamed as 0.
	open map[uint32]unfinished
	// current is the id of the one whose changes are arriving.
	current uint32
}

type unfinished struct {
	migrates bool
	// end is the LSN of the last block's last change, and heard the first LSN that the server passed afterwards.
	end, heard topology.LSN
	// due is set once a migration has committed after end. The next block has to begin before it.
	due topology.LSN
}

// dueAfter returns what due has to be for a migration that commits at an LSN.
func (tx unfinished) dueAfter(migrated topology.LSN) topology.LSN {
	switch {
	case tx.end >= migrated:
		return 0
	case tx.heard != 0 && tx.heard+pageHeaderBytes < migrated:
		return migrated + 1 // the last block was sent before the snapshot was added, so that may begin the next
	}
	return migrated // a change at this LSN may be one of the invalidations that follow the snapshot
}

// pass notes that the server has decoded the WAL up to an LSN.
func (b *blocks) pass(lsn topology.LSN) {
	for id, tx := range b.open {
		tx.heard = cmp.Or(tx.heard, lsn)
		b.open[id] = tx
	}
}

// follow takes the next message and its LSN. After an error, the stream cannot be trusted.
func (b *blocks) follow(message []byte, at topology.LSN) error {
	w := wire{b: message}
	switch kind := MsgKind(w.byte("kind")); kind {
	case msgStreamStart:
		b.current = w.uint32("xid")
		if due := b.open[b.current].due; due != 0 && due <= at {
			return outdated(b.current, due)
		}
	case msgStreamStop:
		tx := unfinished{migrates: b.open[b.current].migrates, end: at}
		tx.due = tx.dueAfter(b.migrated)
		b.open[b.current] = tx
		b.current = 0
	case msgStreamAbort:
		w.uint32("xid")
		delete(b.open, w.uint32("subtransaction"))
	case msgStreamCommit:
		b.commit(w.uint32("xid"), &w)
	case MsgCommit:
		b.commit(0, &w)
	case MsgRelation, MsgInsert:
		b.findMigration(kind, &w)
	default:
	}
	return w.err
}

func (b *blocks) findMigration(kind MsgKind, w *wire) {
	if b.current != 0 {
		w.uint32("xid")
	}
	if kind == MsgRelation {
		if rel := w.relation(); w.err == nil && rel.Table == schema.Journal() {
			b.journal = rel.ID
		}
	} else if w.uint32("relation id") == b.journal && !isAfter(w.b) {
		b.open[b.current] = unfinished{migrates: true}
	}
}

func (b *blocks) commit(xid uint32, w *wire) {
	migrates := b.open[xid].migrates
	delete(b.open, xid)
	if !migrates {
		return
	}
	w.byte("flags")
	b.migrated = topology.LSN(w.uint64("commit LSN"))
	for id, tx := range b.open {
		tx.due = cmp.Or(tx.due, tx.dueAfter(b.migrated))
		b.open[id] = tx
	}
}

func outdated(xid uint32, since topology.LSN) error {
	return codes.New("store_failed").Transient().
		Remedy("wait: the subscriptions confirm commits meanwhile, "+
			"and the agent resumes when its node has passed that LSN").
		Errorf("the server may decode the large transaction %d with table definitions from before %s", xid, since)
}
