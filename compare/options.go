package compare

import (
	"context"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/topology"
)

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
	// Repair makes differing rows equal. By default the last update wins; Source names a node whose rows win instead.
	// Contested leaves a row unrepaired if different nodes wrote its versions.
	Repair    bool
	Source    string
	Contested bool
	// Strict leaves a row undecided if deciding it would take an assumption. Prefer names a node whose version wins for these
	// and all other undecided rows.
	Strict bool
	Prefer string
	// Copies also repairs tables without a key: every node gets as many copies of a row as the node that has the most.
	// Meanwhile clients may only insert into these tables.
	Copies bool
	// NewTables says that nothing was restored into the tables; see bykey.Policy. Of two rows with the same key the later one
	// wins, as it would if they had conflicted during replication.
	NewTables bool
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
	// Guard is called before rows are repaired; its error ends the comparison. Nil allows all
	// repairs.
	Guard func(ctx context.Context) error
	// Progress is called with the progress, by one goroutine at a time; it may be nil.
	Progress func(Progress)
}

func (o Options) internal() rowsync.Options {
	return rowsync.Options{
		Cluster: o.Cluster, BlockRows: o.BlockRows, Concurrency: o.Concurrency, Pause: o.Pause, Exact: o.Exact,
		BlockTimeout: o.BlockTimeout, MaxDifferences: o.MaxDifferences, Rounds: o.Rounds,
		Winner: winner{Source: o.Source, Contested: o.Contested, Strict: o.Strict, Prefer: o.Prefer, NewTables: o.NewTables},
		Repair: o.Repair, Copies: o.Copies, Purposeful: o.Purposeful, Deleted: o.Deleted, DeletedOf: o.DeletedOf, Since: o.Since, Once: o.Once,
		Repairing: o.Repairing, Replaced: o.Replaced, Found: o.Found, Barrier: o.Barrier, Guard: o.Guard, Progress: o.Progress,
	}
}

// winner passes the fields on as they are, because programs may combine them in ways that rowsync's own winners rule out.
type winner bykey.Policy

func (w winner) Policy() bykey.Policy { return bykey.Policy(w) }
