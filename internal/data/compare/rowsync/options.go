package rowsync

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/repair/gate"
	"healer/internal/sql/keyset"
	"healer/topology"
)

// Node is a server to compare.
type Node struct {
	Name string
	// Connect opens a new connection, which the comparison closes.
	Connect func(ctx context.Context) (*pgconn.PgConn, error)
	// Authors maps the names of the node's replication origins to nodes.
	Authors map[string]string
	// Gate is asked before rows are repaired, and saves the rows that a repair replaces; see bykey.Peer.
	Gate gate.Gate
	// History is the WAL that the node retains to show which version of a differing row is right; see bykey.Peer.
	History *evidence.History
}

// Spec is a table to compare.
type Spec struct {
	Name topology.TableName
	// Nodes lists the two or more nodes that have the table; nil means all.
	Nodes []string
	// Columns are the replicated columns; nil means all that every node stores.
	Columns []string
	// Filters are SQL conditions on the table's unqualified columns. Only rows that meet all of
	// them are replicated.
	Filters []string
	// Omits are the operations that are not replicated, such as DELETE: then rows may differ on
	// purpose.
	Omits []string
	// Problem is why the table cannot be compared; it is only reported.
	Problem string
	// Keys lists the only rows to compare, by the columns in KeyColumns; nil means all rows. The whole table is also compared
	// if it has a different key, or row filters.
	KeyColumns []string
	Keys       []keyset.Key
	// Fork is set if the table has two histories that are to be reconciled.
	Fork *conflict.Fork
}

// Options control a comparison. A zero field means the default.
type Options struct {
	// Cluster is the name in the report.
	Cluster string
	// BlockRows is the number of rows in a block: 16384 by default. A statement reads 1 to 256
	// blocks, or 1 to 4 if there is a Pause.
	BlockRows int
	// Concurrency is how many statements read a table on each node in parallel: 2 by default.
	Concurrency int
	// Pause is how long to wait after each of these statements.
	Pause time.Duration
	// Exact makes the servers hash the text of every value with SHA-256, instead of using the hash
	// functions of its type.
	Exact bool
	// BlockTimeout is the time limit of a statement: a minute by default.
	BlockTimeout time.Duration
	// MaxDifferences is how many rows of a table are listed: 1000 by default. Unless rows are
	// repaired, the search stops there.
	MaxDifferences int
	// Rounds is how often a row that is being written is read again: 20 by default, at least 2.
	Rounds int
	// Winner says which version of a differing row is right: ByEvidence{} by default.
	Winner Winner
	// Repair gives all nodes that version. Without it, differences are only reported.
	Repair bool
	// Copies also repairs tables without a key: every node gets as many copies of a row as the node that has the most.
	// Meanwhile clients may only insert into these tables.
	Copies bool
	// Purposeful skips tables whose rows may differ on purpose, because some operation is not replicated; see Spec.Omits.
	Purposeful bool
	// Deleted says which missing rows were deleted; see bykey.RowSet.
	Deleted []bykey.Deletion
	// DeletedOf, if set, replaces Deleted for each table that differs. It is called with the number of rows that each node had
	// before any repair.
	DeletedOf func(ctx context.Context, table topology.TableName, rows map[string]int64) ([]bykey.Deletion, error)
	// Since holds, for some nodes, a time after which many rows may differ. The rows that the node has stored since then are
	// compared first. This needs commit timestamps.
	Since map[string]time.Time
	// Once reads each table only once. Rows that are written meanwhile may be missed, so the caller must track them and
	// compare them later.
	Once bool
	// Repairing, if set, is called with the keys of rows before they are repaired. An error from it ends the comparison.
	Repairing func(ctx context.Context, rows bykey.RowSet) error
	// Replaced, if set, gets versions of rows that a repair is about to replace.
	Replaced *bykey.Keeper
	// Found, if set, is called for every row that was found not to be equal, with the set in which it was compared. A row may
	// be passed more than once. With Found, the search does not stop at MaxDifferences.
	Found func(bykey.RowSet, bykey.Divergence)
	// Barrier returns when every node has applied what the others had committed.
	Barrier bykey.Barrier
	// Replicated says in which tables a row that keeps changing can count as equal. By default, Run asks the nodes.
	Replicated bykey.Replicated
	// Guard is called before rows are repaired; its error ends the comparison. Nil allows all
	// repairs.
	Guard func(ctx context.Context) error
	// Progress is called with the progress, by one goroutine at a time; it may be nil.
	Progress func(Progress)
}

// Progress is how far a comparison has come.
type Progress struct {
	Table string
	// Rows is how many rows have been compared, Total PostgreSQL's estimate of all.
	Rows, Total int64
	// Differing is how many differences were found.
	Differing int64
}

func (o Options) complete() Options {
	for _, d := range []struct {
		field *int
		value int
	}{{&o.BlockRows, 16384}, {&o.Concurrency, 2}, {&o.MaxDifferences, 1000}, {&o.Rounds, 20}} {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	o.Rounds = max(o.Rounds, confirmingBarriers)
	if o.BlockTimeout <= 0 {
		o.BlockTimeout = time.Minute
	}
	if o.Guard == nil {
		o.Guard = func(context.Context) error { return nil }
	}
	if o.Progress == nil {
		o.Progress = func(Progress) {}
	}
	return o
}
