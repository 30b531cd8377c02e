// Package gate is what stands between a decision about a row and the write: the permission to
// repair, and a durable copy of the version that goes. Package repairs implements it, and so may
// the caller of package rescue.
package gate

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/data/keyset"
	"healer/topology"
)

// Gate is asked before rows are changed by Healer's own decision. If either function fails, the
// rows stay as they are. It must be safe for concurrent use.
type Gate interface {
	// Admit returns an error if the rows may not be repaired now.
	Admit(ctx context.Context, what Intent) error
	// Save returns when the versions are on disk. A version may be saved more than once, and then
	// stay after all, because somebody else has changed the row first.
	Save(ctx context.Context, versions []Saved) error
}

// ErrMissing is the answer to a write for which there is no gate.
var ErrMissing = errors.New("no gate admits this write")

// Of returns g, or for nil a gate that refuses everything: forgetting the gate must not be a way around it.
func Of(g Gate) Gate {
	if g == nil {
		return fixed{ErrMissing}
	}
	return g
}

// Unchecked admits everything and saves nothing. It is for the callers of the packages rescue and compare that
// bring no gate, and for tests and benchmarks.
func Unchecked() Gate { return fixed{} }

// fixed always gives one answer.
type fixed struct{ answer error }

func (f fixed) Admit(context.Context, Intent) error { return f.answer }
func (f fixed) Save(context.Context, []Saved) error { return f.answer }

// Intent is a repair of some rows of one table that is about to begin.
type Intent struct {
	Table topology.TableName
	// Nodes are those that it writes to.
	Nodes []string
	// Rows is how many rows it writes. Replaces is how many of them it overwrites or deletes, without
	// those that an earlier Intent has counted, and without versions that the replay of a gap has only
	// just written.
	Rows, Replaces int
	// Routine is how many of Replaces only put concurrent writes of two nodes in order.
	Routine int
}

// Fate is what becomes of a saved version.
type Fate string

// The fates.
const (
	Overwritten Fate = "overwritten"
	Deleted     Fate = "deleted"
	// Discarded is a change of a gap that lost a conflict, and was not applied.
	Discarded Fate = "discarded"
	// Added is no version, but the lack of one: the node got the row, or so many Copies, by the choice of a side.
	Added Fate = "added"
)

// Saved is a version of a row that gives way. Its texts need not be valid UTF-8.
type Saved struct {
	Table      topology.TableName
	KeyColumns []string
	Key        keyset.Key
	// Copies is 0 in a table with a key. Otherwise Key is the whole row, and the node had it so often.
	Copies int
	// Node had the version, or was to get it.
	Node   string
	Fate   Fate
	Reason string
	// Author wrote the version, At is when; empty and zero if that is not known.
	Author string
	At     time.Time
	// Columns name the Values, of which nil is NULL. A discarded UPDATE lacks the TOAST values that it
	// left alone.
	Columns []string
	Values  [][]byte
	// Stands is the digest of the columns Compared in the version that took its place; empty if the
	// row is gone. By it, and by changes after SavedAt, an undo knows whether the row was written since.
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
