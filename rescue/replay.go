package rescue

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/replay"
	"healer/internal/data/unique/duplicate"
	"healer/topology"
)

// This file re-exports packages replay and duplicate.

// Gap says which transactions are to be applied on the laggard.
type Gap = replay.Gap

// Mesh is the set of operations that a replay needs from its caller, which can reach all survivors.
type Mesh = replay.Mesh

// Books gives a replay access to the source's commit timestamps, so that it can check that no transaction is
// missing from the stream.
type Books = replay.Books

// The codes of a replay's faults.
const (
	// MissingTransactions: the source has applied transactions of the lost node that do not appear in its decoded WAL.
	MissingTransactions = replay.MissingTransactions
	// MigrationUnfinished: there is no evidence that the target and the source have run the same migrations.
	MigrationUnfinished = replay.MigrationUnfinished
	// MigrationUnclear: a change cannot be expressed in the table's current columns.
	MigrationUnclear = replay.MigrationUnclear
)

// Replay applies the gap on the laggard, in the lost node's order, and moves the laggard's progress durably
// to the watermark. Touched has the keys of the whole gap. After an error a new session and a new stream of
// the same clone continue from the laggard's progress.
func Replay(ctx context.Context, s *Session, stream *Stream, gap Gap) (Report, *Touched, error) {
	return replay.Replay(ctx, s, stream, gap)
}

// Sieve evaluates the row filters between the lost node and the laggard.
type Sieve = replay.Sieve

// NewSieve takes the filter of each table, as SQL over unqualified columns, and a connection to the node on
// which they are evaluated. The connection belongs to the Sieve from then on.
func NewSieve(ctx context.Context, node string, conn *pgconn.PgConn, filters map[topology.TableName]string) (*Sieve, error) {
	return replay.NewSieve(ctx, node, conn, filters)
}

// Outline summarizes a change in a node's WAL, without the row's values.
type Outline = replay.Outline

// Outlines reads a stream up to an LSN. It calls visit for each change of the transactions that wanted accepts,
// until visit returns false.
func Outlines(ctx context.Context, s *Stream, until topology.LSN, wanted func(at time.Time) bool, visit func(Outline) bool) error {
	return replay.Outlines(ctx, s, until, wanted, visit)
}

// Duplicate is an incoming row with a key or a unique value that another row of the subscriber has.
type Duplicate = duplicate.Duplicate

// FindDuplicate returns the first duplicate among the provider's local transactions in the stream next, or nil if there is
// none. It writes nothing.
func FindDuplicate(ctx context.Context, node string, conn *pgconn.PgConn, tables []topology.TableName, next *Stream) (*Duplicate, error) {
	return duplicate.Find(ctx, node, conn, tables, next)
}

// Settlement resolves the duplicates that have stopped replication between live nodes.
type Settlement = duplicate.Settlement

// NewSettlement takes a lock that excludes any other Settlement until the peers' connections are closed. keep is the node whose
// rows win; if it is empty, the policy decides.
func NewSettlement(ctx context.Context, peers []Peer, policy Resolution, keep string) (*Settlement, error) {
	return duplicate.NewSettlement(ctx, gated(peers), policy, keep)
}

// Backlog is what a live provider has committed and one subscriber lacks.
type Backlog = duplicate.Backlog

// ReplayBacklog applies a backlog on the subscriber. open must return a stream of the provider's WAL from the given LSN, which
// is read to its end. Of gap it uses Origin, Tables and Authors.
func ReplayBacklog(ctx context.Context, s *Session, backlog *Backlog, gap Gap, open func(context.Context, topology.LSN) (*Stream, error)) (Report, error) {
	return replay.ReplayBacklog(ctx, s, backlog, gap, open)
}
