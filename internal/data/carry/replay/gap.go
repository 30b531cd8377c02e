package replay

import (
	"context"
	"time"

	"healer/internal/data/server/wal"
	"healer/internal/data/unique/unblock"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Gap says which transactions are to be applied on the laggard.
type Gap struct {
	// Origin is the lost node, which first committed the transactions.
	Origin string
	// Source is the survivor whose WAL is read.
	Source string
	// SourceOrigin is the name of the source's replication origin for the lost node, as it appears in the
	// stream's Origin messages.
	SourceOrigin string
	// Floor and Watermark bound the gap, as LSNs on the origin: Floor < lsn <= Watermark. Floor is the target's progress when
	// the gap was first seen, not its current progress, so that keys written by earlier attempts count as touched too.
	Floor, Watermark topology.LSN
	// Tables lists the tables that the target receives from the origin. Changes to other tables are skipped.
	Tables []topology.TableName
	// Sift applies the row filters between the origin and the target; nil when there are none.
	Sift *Sieve
	// Queue is the table in which the engine stores its messages, such as replicated DDL; empty if there is none. Take is
	// called for each message in the gap that the target has not received. An error from it ends the replay.
	Queue topology.TableName
	// Mesh provides everything that a replay needs from the other survivors. If set, it replaces the functions Take, Settle,
	// Free, Again and Concede. Without it, any of them may be set individually.
	Mesh Mesh
	Take func(ctx context.Context, lsn topology.LSN, message map[string]string) error
	// Authors maps the names of the source's replication origins to nodes, to determine which node made a DELETE in the
	// source's WAL. A transaction without a replication origin is the source's own.
	Authors map[string]string
	// Settle is called once the target has applied the gap. It waits until every survivor has applied what the others had
	// committed, and returns the source's flush LSN at that point. Up to there the target may have skipped changes because it
	// lacked the gap's rows, so the stream is read on to that LSN in search of deletions and key changes. If Settle is nil, the
	// stream ends at its Until, and Verify must find the rest in the peers' History.
	Settle func(ctx context.Context) (topology.LSN, error)
	// Free is called repeatedly, with the touched keys, while Settle waits. It may call unblock.Free (rescue.Free) when
	// survivors' apply workers keep failing. If it is nil, these workers are not unblocked.
	Free func(ctx context.Context, touched *keyset.Touched)
	// Again closes the current stream, and opens a new one from the start of the same slot. It is needed when a row in the gap
	// has the same unique value as another row on the target. If it is nil, that is a Fault "constraint_violated".
	Again func(ctx context.Context) (*wal.Stream, error)
	// Concede calls unblock.Concede (rescue.Concede) with connections to all survivors. It is needed when such a row blocks
	// their apply workers. If it is nil, that is a Fault.
	Concede func(ctx context.Context, c unblock.Concession) (bool, error)
	// CatchUp waits until the target has applied what its other providers have committed. If it is set, an UPDATE of a row that
	// the target lacks waits for that row, as long as it may yet arrive.
	CatchUp func(ctx context.Context) error
	// ClashWait is how long the survivors may take to exchange their changes before they
	// count as blocked: 15 seconds by default.
	ClashWait time.Duration
	// Books gives access to the source's commit timestamps, against which the stream is checked. A transaction that the source
	// has but the stream lacks causes a Fault MissingTransactions, before any later one is applied. If Books is nil, the stream
	// is assumed to be complete, and its tables are assumed to be unaltered.
	Books *Books
	// Migrated is set if an operator has confirmed that the source and the target have run the same migrations. Confirm is the
	// statement that gives this confirmation; it is shown in the hint of a Fault MigrationUnfinished.
	Migrated bool
	Confirm  string
	// Dropping lists the tables and columns that the origin still has but is about to drop. If the target has already dropped
	// one, a backlog skips the changes to it.
	Dropping []Dropping
	// Converted lists the columns that the origin has converted since some of its changes.
	Converted []Converted
	// Repeats is set if the source's engine applies its last transactions a second time after a crash. A repeated origin LSN is
	// then harmless, unless it comes with a newer commit timestamp, which means that the origin has reused it.
	Repeats bool
	// Spill says where the touched keys of a large gap are stored.
	Spill keyset.Spill
}

// Mesh is the set of operations that a replay needs from its caller, which can reach all survivors. The fields of the same
// names in Gap describe them.
type Mesh interface {
	Take(ctx context.Context, lsn topology.LSN, message map[string]string) error
	Settle(ctx context.Context) (topology.LSN, error)
	Free(ctx context.Context, touched *keyset.Touched)
	Again(ctx context.Context) (*wal.Stream, error)
	Concede(ctx context.Context, c unblock.Concession) (bool, error)
}

// complete returns the Gap with Take, Settle, Free, Again and Concede set to the methods of its Mesh, if it has one.
func (g Gap) complete() Gap {
	if m := g.Mesh; m != nil {
		g.Take, g.Settle, g.Free, g.Again, g.Concede = m.Take, m.Settle, m.Free, m.Again, m.Concede
	}
	return g
}

// has reports whether a transaction belongs to the gap.
func (g Gap) has(origin string, lsn topology.LSN) bool {
	return origin == g.SourceOrigin && origin != "" && lsn > g.Floor && lsn <= g.Watermark
}

// author returns the node that first committed a transaction in the source's WAL; empty if that node is outside the mesh.
func (g Gap) author(origin string) string {
	switch origin {
	case "":
		return g.Source
	case g.SourceOrigin:
		return g.Origin
	}
	return db.Author(g.Authors, origin)
}
