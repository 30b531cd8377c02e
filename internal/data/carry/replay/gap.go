package replay

import (
	"context"
	"time"

	"healer/internal/data/keyset"
	"healer/internal/data/server/db"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/unblock"
	"healer/topology"
)

// Gap says which transactions are to be applied on the laggard.
type Gap struct {
	// Origin is F, the lost node.
	Origin string
	// Source is S, the node whose WAL is read.
	Source string
	// SourceOrigin is the name of S's replication origin for F, as it is in the ORIGIN
	// messages of the stream.
	SourceOrigin string
	// Floor and Watermark limit the gap, as LSNs of F: Floor < lsn <= Watermark. Floor is
	// T's progress when the gap was first seen, not its present progress, so that the
	// keys of earlier attempts count as touched too.
	Floor, Watermark topology.LSN
	// Tables are the tables that T subscribes to from F; changes of others are left out.
	Tables []topology.TableName
	// Sift applies the row filters between F and T; nil when there are none.
	Sift *Sieve
	// Queue is the table in which an engine stores its messages; empty when there is
	// none. Take is called for messages in the gap that T has not received; its error
	// ends the replay.
	Queue topology.TableName
	// Mesh is asked for all that a replay needs of the other survivors. It replaces the
	// functions Take, Settle, Free, Again and Concede, of which any may be set without it.
	Mesh Mesh
	Take func(ctx context.Context, lsn topology.LSN, message map[string]string) error
	// Authors maps the names of S's replication origins to nodes, to tell who made a
	// DELETE in S's WAL. A transaction without an origin is S's own.
	Authors map[string]string
	// Settle is called when T has the gap. It waits until every survivor has applied what
	// the others had committed (a Barrier), and returns S's flushed LSN after that. T may
	// have skipped changes up to there because it lacked the rows of the gap, so the
	// stream is read on to that LSN, for deletions and changed keys. If it is nil, the
	// stream ends at its Until, and Verify has to find the rest in the peers' History.
	Settle func(ctx context.Context) (topology.LSN, error)
	// Free is called repeatedly while Settle waits, with the touched keys. It may call
	// the function Free when apply workers of survivors keep failing. If it is nil,
	// nothing helps them.
	Free func(ctx context.Context, touched *keyset.Touched)
	// Again closes the present stream, and opens another one of the same clone from its
	// beginning. It is needed when a row of the gap has a unique value that another row
	// of T has; if it is nil, that is a Fault "constraint_violated".
	Again func(ctx context.Context) (*wal.Stream, error)
	// Concede calls the function Concede with connections to all survivors. It is needed
	// when their workers are blocked by such a row; if it is nil, that is a Fault.
	Concede func(ctx context.Context, c unblock.Concession) (bool, error)
	// ClashWait is how long the survivors may take to exchange their changes before they
	// count as blocked: 15 seconds by default.
	ClashWait time.Duration
	// Books are checked against the stream: a transaction that S has but the stream does
	// not show is a Fault MissingTransactions, before anything after it is applied. If it
	// is nil, the stream is assumed to be complete, and its tables not to have been altered since.
	Books *Books
	// Migrated is set when an operator has confirmed that S and T have had the same migrations.
	// Confirm is the statement that does so, for the hint of a Fault MigrationUnfinished.
	Migrated bool
	Confirm  string
	// Dropping is what F still has and is about to drop. A backlog is applied without it where T has dropped it already.
	Dropping []Dropping
	// Repeats is set when S applies once more, after a crash, what it had applied last. LSNs of F
	// that come again with newer commit timestamps were used twice all the same.
	Repeats bool
	// Spill says where the touched keys of a large gap are stored.
	Spill keyset.Spill
}

// Mesh is what a replay asks of its caller, who can reach all survivors. Gap says what each
// of the functions does.
type Mesh interface {
	Take(ctx context.Context, lsn topology.LSN, message map[string]string) error
	Settle(ctx context.Context) (topology.LSN, error)
	Free(ctx context.Context, touched *keyset.Touched)
	Again(ctx context.Context) (*wal.Stream, error)
	Concede(ctx context.Context, c unblock.Concession) (bool, error)
}

// complete sets the functions that Mesh replaces.
func (g Gap) complete() Gap {
	if m := g.Mesh; m != nil {
		g.Take, g.Settle, g.Free, g.Again, g.Concede = m.Take, m.Settle, m.Free, m.Again, m.Concede
	}
	return g
}

// has reports whether a transaction is one of the gap.
func (g Gap) has(origin string, lsn topology.LSN) bool {
	return origin == g.SourceOrigin && origin != "" && lsn > g.Floor && lsn <= g.Watermark
}

// author returns the node that wrote a transaction of S's WAL; empty when its origin is
// outside the mesh.
func (g Gap) author(origin string) string {
	switch origin {
	case "":
		return g.Source
	case g.SourceOrigin:
		return g.Origin
	}
	return db.Author(g.Authors, origin)
}
