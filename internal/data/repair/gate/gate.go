// Package gate defines the two steps between the decision to repair a row and the write: getting permission, and saving a
// durable copy of the version that is replaced. Package repairs implements Gate, and callers of package rescue may bring their
// own.
package gate

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/sql/keyset"
	"healer/topology"
)

// Gate is called before Healer changes rows by its own decision. If either method fails, the rows are left unchanged. It must
// be safe for concurrent use.
type Gate interface {
	// Admit returns an error if the rows may not be repaired now.
	Admit(ctx context.Context, what Intent) error
	// Save returns once the versions are on disk. A version may be saved more than once, and may end up not being replaced,
	// because another session changed the row first.
	Save(ctx context.Context, versions []Saved) error
}

// ErrMissing is the error for a write that was attempted without a gate.
var ErrMissing = errors.New("internal error: Healer refused its own repair of rows, because it had not checked that the repair is allowed; report this as a bug")

// Of returns g or, if g is nil, a gate that refuses everything. Forgetting to set the gate must not bypass it.
func Of(g Gate) Gate {
	if g == nil {
		return fixed{ErrMissing}
	}
	return g
}

// Unchecked returns a gate that admits everything and saves nothing. It is for callers of the packages rescue and compare that
// supply no gate, and for tests and benchmarks.
func Unchecked() Gate { return fixed{} }

// fixed is a Gate that gives the same answer to every repair.
type fixed struct{ answer error }

func (f fixed) Admit(context.Context, Intent) error { return f.answer }
func (f fixed) Save(context.Context, []Saved) error { return f.answer }

// Intent describes a repair, of some rows of one table, that is about to begin.
type Intent struct {
	Table topology.TableName
	// Nodes are the nodes that the repair writes to.
	Nodes []string
	// Rows is how many rows it writes. Replaces is how many of them it overwrites or deletes, not counting rows that an
	// earlier Intent has counted, or versions that the replay of a gap has just written.
	Rows, Replaces int
	// Routine is how many of Replaces only resolve an ordinary conflict between concurrent writes; see conflict.Situation.Routine.
	Routine int
}

// Fate says what happened to a saved version.
type Fate string

// The fates.
const (
	Overwritten Fate = "overwritten"
	Deleted     Fate = "deleted"
	// Discarded is a change of a gap that lost a conflict, and was not applied.
	Discarded Fate = "discarded"
	// Added records that the node lacked the row, and got it (or that many Copies) when an operator chose one of two diverged
	// histories.
	Added Fate = "added"
)

// Saved is a version of a row that is overwritten, deleted or discarded. Its values need not be valid UTF-8.
type Saved struct {
	Table      topology.TableName
	KeyColumns []string
	Key        keyset.Key
	// Copies is 0 in a table with a key. Otherwise Key is the whole row, and Copies is how many of it the node had.
	Copies int
	// Node is the node that had the version, or would have received it.
	Node   string
	Fate   Fate
	Reason string
	// Author and At are the origin and commit time of the version; empty and zero if they are unknown.
	Author string
	At     time.Time
	// Columns holds the names of Values, in which nil is NULL. A discarded UPDATE lacks its unchanged TOAST values.
	Columns []string
	Values  [][]byte
	// Stands is the digest, over the columns in Compared, of the version that replaced this one; empty if the row was deleted.
	// An undo uses it, and any changes after SavedAt, to find out whether the row has been written since.
	SavedAt  time.Time
	Stands   string
	Compared []string
}

// ValuesOf returns the values of some columns; NULL for one that was not saved.
func (s Saved) ValuesOf(columns []string) [][]byte {
	out := make([][]byte, len(columns))
	for i, name := range columns {
		if at := slices.Index(s.Columns, name); at >= 0 {
			out[i] = s.Values[at]
		}
	}
	return out
}
