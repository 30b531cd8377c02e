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

// Evidence for repairs, the gate that they pass, and their undoing.

// Gate is asked before rows are changed by Healer's own decision, and gets the versions that go.
type Gate = gate.Gate

// gated returns the peers with a gate each. For callers of this package, having none means that every write is admitted.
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

// Saved is a version of a row that gives way.
type Saved = gate.Saved

// Fate is what becomes of a saved version.
type Fate = gate.Fate

// The fates.
const (
	Overwritten = gate.Overwritten
	Deleted     = gate.Deleted
	// Discarded is a change of a gap that lost a conflict, and was not applied.
	Discarded = gate.Discarded
	// Added is no version, but the lack of one.
	Added = gate.Added
)

// Log is a stretch of a node's WAL that ends at the present.
type Log = evidence.Log

// OpenLog opens a node's log at a position, or as early as it can.
type OpenLog = evidence.OpenLog

// History has the last change of each row in a node's log, which it reads when it is first needed.
type History = evidence.History

// NewHistory returns the history of the log that open reads; connect opens a session on the same node.
func NewHistory(open OpenLog, connect func(context.Context) (*pgconn.PgConn, error)) *History {
	return evidence.NewHistory(open, connect)
}

// Reason says why a version of a row stands, or why that is not known.
type Reason = conflict.Reason

// RowsUndecided is the code of the fault for rows of which nothing shows which version stands.
const RowsUndecided = bykey.RowsUndecided

// Undecided is the fault for so many undecided rows, with examples. flags are those with which healer verify
// compares the same nodes.
func Undecided(count int, examples []string, flags string) *topology.Fault {
	return bykey.Undecided(count, examples, flags)
}

// Scope returns the flags that restrict healer verify to some nodes and tables.
func Scope(nodes, tables []string) string { return bykey.Scope(nodes, tables) }

// Describe says why a row is undecided, and what each node has of it.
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

// Undo writes saved versions of one table on all peers, unless their rows were written since. All versions
// of a row have to come in one call, in the order in which they were saved.
func Undo(ctx context.Context, peers []Peer, saved []Saved, dryRun bool) ([]Undone, error) {
	return bykey.Undo(ctx, gated(peers), saved, dryRun)
}

// Revert is Undo for changes that should never have been applied: the versions keep their authors and times.
func Revert(ctx context.Context, peers []Peer, saved []Saved) ([]Undone, error) {
	return bykey.Revert(ctx, gated(peers), saved)
}
