package keeper

import (
	"context"
	"log/slog"
	"time"

	"healer/topology"
)

// Store is what the keeper needs of the servers. Its methods are called from
// several goroutines; each call gets a context with a time limit and must
// return soon after that ends.
type Store interface {
	// Sample reads this node: first its flushed LSN, then its replication progress.
	Sample(ctx context.Context) (Sample, error)
	// PeerProgress reads the peer's flushed progress and its records of unfinished recoveries. An error means that the peer
	// cannot be read now.
	PeerProgress(ctx context.Context, peer string) (PeerView, error)
	// Slots lists this node's slots.
	Slots(ctx context.Context) ([]topology.Slot, error)
	// CreateSeed creates the seed slot for the peer on this node, replacing an invalidated one. PostgreSQL waits for all
	// running transactions, so this may take as long as the longest of them. If ctx ends, nothing may be left behind.
	CreateSeed(ctx context.Context, peer string) error
	// Promote copies the peer's seed to the name of the recovery slot, unless a valid slot of that name exists, and then drops
	// the seed. It is idempotent.
	Promote(ctx context.Context, peer string) error
	// Advance moves the slot forward. It may fail if the slot is already further ahead or in use; the keeper then tries again.
	Advance(ctx context.Context, slot string, to topology.LSN) error
	// StandbySnapshot writes a snapshot of the running transactions to this node's WAL (pg_log_standby_snapshot). Without it,
	// the restart_lsn of the slots lags by up to 15 s. It does nothing if the server does not support it.
	StandbySnapshot(ctx context.Context) error
}

// Limits bounds what the keeper waits for and retains. Zero values mean the
// defaults.
type Limits struct {
	// Read is the timeout for reading the state of this node or of a peer once; default 3 s.
	Read time.Duration
	// Create bounds the making of a slot; default 2 min.
	Create time.Duration
	// Advance bounds one move of a slot; default 1 min.
	Advance time.Duration
	// Backoff is the longest pause after repeated failures; default 5 s.
	Backoff time.Duration
	// A slot is advanced at once when it is MoveBytes of WAL behind, and otherwise after MoveAfter. The defaults are 8 MiB,
	// which a clone reads in about 60 ms, and 10 s. Each advance decodes the WAL that it passes.
	MoveBytes int64
	MoveAfter time.Duration
	// WarnBytes is the amount of retained WAL at which a slot is reported as at risk; default 1 GiB.
	WarnBytes int64
	// SnapshotBytes is how much WAL must be written between two standby snapshots; default 1 MiB. Snapshots are not logged more
	// often because logical decoding writes files for each one, and an idle server's WAL must not grow.
	SnapshotBytes int64
	// History is how many points are remembered; default 2048.
	History int
}

func (l Limits) withDefaults() Limits {
	l.Read = orDefault(l.Read, 3*time.Second)
	l.Create = orDefault(l.Create, 2*time.Minute)
	l.Advance = orDefault(l.Advance, time.Minute)
	l.Backoff = orDefault(l.Backoff, 5*time.Second)
	l.MoveBytes = orDefault(l.MoveBytes, 8<<20)
	l.MoveAfter = orDefault(l.MoveAfter, 10*time.Second)
	l.WarnBytes = orDefault(l.WarnBytes, 1<<30)
	l.SnapshotBytes = orDefault(l.SnapshotBytes, 1<<20)
	l.History = orDefault(l.History, 2048)
	return l
}

func orDefault[T ~int | ~int64](v, def T) T {
	if v <= 0 {
		return def
	}
	return v
}

// EventKind is what happened to a slot.
type EventKind string

// The kinds of events, as the last token of Healer's event names.
const (
	// Created: a recovery slot is in place and covers its peer.
	Created EventKind = "created"
	// AtRisk: a slot retains much WAL, or the server is about to remove or has
	// removed WAL it needs.
	AtRisk EventKind = "at_risk"
)

// Event reports a change of a slot's state. It is sent once per change.
type Event struct {
	Kind EventKind
	Peer string
	Slot topology.Slot
	// Why says, in an event of kind AtRisk, what endangers the slot.
	Why string
}

// Options configure a Keeper.
type Options struct {
	// Node is the node whose slots are kept, Peers all others of the mesh.
	Node  string
	Peers []string
	Store Store
	// Trail is used to keep the history slot a Window behind the end of the WAL. If it is nil, that slot is left alone.
	Trail  TrailStore
	Window Window
	// Needed, if set, returns how far a recovery slot may advance towards a given LSN. It lets other readers of the slot hold it
	// back.
	Needed func(slot string, to topology.LSN) topology.LSN
	// Interval is the pause between two ticks; default 200 ms. It is longer while the node
	// writes nothing.
	Interval time.Duration
	Limits   Limits
	// OnEvent is called from the keeper's goroutines and must not block; may
	// be nil.
	OnEvent func(Event)
	// Log receives one line for each change of state, never one per tick; nil
	// discards them.
	Log *slog.Logger
}
