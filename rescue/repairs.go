package rescue

import (
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/topology"
)

// This file re-exports what repairs need: the evidence for them, the gate that authorizes them, and undo.

// Gate authorizes the changes that Healer makes to rows by its own decision, and saves the versions that they replace.
type Gate = gate.Gate

// gated returns a copy of peers in which each has a Gate. A peer without one uses that of another peer. If none has one,
// all writes are allowed.
func gated(peers []Peer) []Peer {
	common := gate.Unchecked()
	for _, p := range peers {
		if p.Gate != nil {
			common = p.Gate
		}
	}
	peers = slices.Clone(peers)
	for i := range peers {
		if peers[i].Gate == nil {
			peers[i].Gate = common
		}
	}
	return peers
}

// Intent is a repair of some rows of one table that is about to begin.
type Intent = gate.Intent

// Saved is a row version that was replaced or discarded.
type Saved = gate.Saved

// Fate says what happened to a saved version.
type Fate = gate.Fate

// The fates.
const (
	Overwritten = gate.Overwritten
	Deleted     = gate.Deleted
	// Discarded is a change of a gap that lost a conflict, and was not applied.
	Discarded = gate.Discarded
	// Added records that the row did not exist before.
	Added = gate.Added
)

// Log is a range of a node's WAL that extends to its current end.
type Log = evidence.Log

// OpenLog opens a node's WAL at an LSN, or at the earliest one that is still available.
type OpenLog = evidence.OpenLog

// History holds the last change to each row in a node's WAL. It reads the WAL on first use.
type History = evidence.History

// NewHistory returns the history of the WAL that open reads; connect opens a session on the same node.
func NewHistory(open OpenLog, connect func(context.Context) (*pgconn.PgConn, error)) *History {
	return evidence.NewHistory(open, connect)
}

// Reason says why a version of a row wins, or why that cannot be decided.
type Reason = conflict.Reason

// RowsUndecided is the fault code for differing rows with no evidence of which version is right.
const RowsUndecided = bykey.RowsUndecided

// Undecided returns the Fault for count undecided rows, with examples. flags are the flags that make healer verify
// compare the same nodes.
func Undecided(count int, examples []string, flags string) *topology.Fault {
	return bykey.Undecided(count, examples, flags)
}

// Scope returns the flags that restrict healer verify to some nodes and tables.
func Scope(nodes, tables []string) string { return bykey.Scope(nodes, tables) }

// Describe explains why a row is undecided, and which version each node has.
func Describe(why Reason, versions []RowVersion) string { return bykey.Describe(why, versions) }

// Undone is the result of an undo for one row.
type Undone = bykey.Undone

// UndoState is what an undo did with a row, or would do.
type UndoState = bykey.UndoState

// The states.
const (
	UndoRestored     = bykey.UndoRestored
	UndoAlready      = bykey.UndoAlready
	UndoWrittenSince = bykey.UndoWrittenSince
	UndoRefused      = bykey.UndoRefused
)

// Undo restores saved versions of one table on all peers, except for rows that have been written since. All versions of a row
// must be passed in one call, in the order in which they were saved.
func Undo(ctx context.Context, peers []Peer, saved []Saved, dryRun bool) ([]Undone, error) {
	return bykey.Undo(ctx, gated(peers), saved, dryRun)
}

// Revert is Undo for changes that should never have been applied: the restored versions keep their original origins
// and commit timestamps.
func Revert(ctx context.Context, peers []Peer, saved []Saved) ([]Undone, error) {
	return bykey.Revert(ctx, gated(peers), saved)
}
