package rescue

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/carry/replay"
	"healer/internal/data/unique/duplicate"
	"healer/topology"
)

// What packages replay and duplicate offer.

// Gap says which transactions are to be applied on the laggard.
type Gap = replay.Gap

// Mesh is what a replay asks of its caller, who can reach all survivors.
type Mesh = replay.Mesh

// Books give access to the source's commit timestamps, against which a replay checks the WAL.
type Books = replay.Books

// The codes of a replay's faults.
const (
	// MissingTransactions: the source has transactions of the lost node that its WAL does not show.
	MissingTransactions = replay.MissingTransactions
	// MigrationUnfinished: nothing shows that laggard and source have had the same migrations.
	MigrationUnfinished = replay.MigrationUnfinished
	// MigrationUnclear: a change cannot be expressed in the table's present columns.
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

// Outline is a change in a node's log, without its values.
type Outline = replay.Outline

// Outlines reads a stream up to a position. It calls visit with each change of the wanted transactions,
// until that returns false.
func Outlines(ctx context.Context, s *Stream, until topology.LSN, wanted func(at time.Time) bool, visit func(Outline) bool) error {
	return replay.Outlines(ctx, s, until, wanted, visit)
}

// Duplicate is an incoming row with a key or a unique value that another row of the subscriber has.
type Duplicate = duplicate.Duplicate

// FindDuplicate returns the first duplicate among the provider's own transactions in next; nil if there is
// none. It writes nothing.
func FindDuplicate(ctx context.Context, node string, conn *pgconn.PgConn, tables []topology.TableName, next *Stream) (*Duplicate, error) {
	return duplicate.Find(ctx, node, conn, tables, next)
}

// Settlement decides the duplicates that have stopped links between live nodes.
type Settlement = duplicate.Settlement

// NewSettlement keeps out other settlements until the peers' connections are closed. keep is the node
// whose rows stay; empty if the policy decides.
func NewSettlement(ctx context.Context, peers []Peer, policy Resolution, keep string) (*Settlement, error) {
	return duplicate.NewSettlement(ctx, gated(peers), policy, keep)
}

// Backlog is what a live provider has committed and one subscriber lacks.
type Backlog = duplicate.Backlog

// ReplayBacklog applies a backlog on the subscriber, up to the end of a stream of the provider's log that
// open begins at a position. Of the gap it uses Origin, Tables and Authors.
func ReplayBacklog(ctx context.Context, s *Session, backlog *Backlog, gap Gap, open func(context.Context, topology.LSN) (*Stream, error)) (Report, error) {
	return replay.ReplayBacklog(ctx, s, backlog, gap, open)
}
