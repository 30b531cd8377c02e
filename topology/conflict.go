package topology

import (
	"cmp"
	"slices"
	"time"
)

// ConflictKind says in what way two writes to a row conflicted.
type ConflictKind string

// Conflict actions: what happened to the incoming write.
const (
	// ActionApplied: it replaced the local row.
	ActionApplied = "applied"
	// ActionKept: the local row was kept.
	ActionKept = "kept"
	// ActionSkipped: the row was missing, and was not inserted.
	ActionSkipped = "skipped"
	// ActionAdded: the row was missing, and was inserted again.
	ActionAdded = "added"
	// ActionDeleted: it deleted the local row.
	ActionDeleted = "deleted"
	// ActionStopped: the recovery stopped without applying it.
	ActionStopped = "stopped"
)

// RowWrite says which node wrote a version of a row, and when.
type RowWrite struct {
	// Node is the node that first committed the write, if it is known and belongs to the mesh.
	Node string `json:"node,omitempty"`
	// At is the commit timestamp, if the server still has it.
	At time.Time `json:"at,omitzero"`
}

// RowConflict is an incoming write that conflicted with another write on a node.
type RowConflict struct {
	Kind  ConflictKind `json:"kind"`
	Table string       `json:"table"`
	// Key identifies the row.
	Key map[string]string `json:"key"`
	// OtherKey identifies a second row that blocked the write, for example because it has the same unique value.
	OtherKey map[string]string `json:"other_key,omitempty"`
	// Node is where the conflict occurred.
	Node string `json:"node"`
	// Remote is the lost node's write. In a comparison of rows, it is the write that won.
	Remote RowWrite `json:"remote"`
	// Local is the write that the node already had.
	Local *RowWrite `json:"local,omitempty"`
	// LSN identifies the lost node's transaction.
	LSN LSN `json:"lsn,omitempty"`
	// Constraint is the constraint that the write would have violated.
	Constraint string `json:"constraint,omitempty"`
	// Action is what was done.
	Action string `json:"action"`
}

// ConflictCount counts the conflicts with the same table, kind and action.
type ConflictCount struct {
	Table  string       `json:"table"`
	Kind   ConflictKind `json:"kind"`
	Action string       `json:"action"`
	Count  int64        `json:"count"`
}

// ListedConflicts is the maximum number of conflicts that a ConflictLog lists in detail. It still counts all of them.
const ListedConflicts = 1000

// ConflictLog counts conflicts and lists the first of them. The zero value is
// empty and ready.
type ConflictLog struct {
	// Counts are sorted by table, kind and action.
	Counts []ConflictCount `json:"counts"`
	// Rows are the first conflicts in detail, at most 1,000, in the order in which they occurred.
	Rows []RowConflict `json:"rows"`
}

// Add counts a conflict and lists it if there is room.
func (l *ConflictLog) Add(c RowConflict) {
	l.count(ConflictCount{Table: c.Table, Kind: c.Kind, Action: c.Action, Count: 1})
	if len(l.Rows) < ListedConflicts {
		l.Rows = append(l.Rows, c)
	}
}

// Merge appends the conflicts of another ConflictLog.
func (l *ConflictLog) Merge(o ConflictLog) {
	for _, c := range o.Counts {
		l.count(c)
	}
	l.Rows = append(l.Rows, o.Rows[:min(len(o.Rows), ListedConflicts-len(l.Rows))]...)
}

// Total returns the number of conflicts, listed or not.
func (l *ConflictLog) Total() (n int64) {
	for _, c := range l.Counts {
		n += c.Count
	}
	return n
}

// First returns a copy that lists at most n conflicts.
func (l *ConflictLog) First(n int) ConflictLog {
	return ConflictLog{Counts: slices.Clone(l.Counts), Rows: slices.Clone(l.Rows[:min(n, len(l.Rows))])}
}

func (l *ConflictLog) count(c ConflictCount) {
	i, ok := slices.BinarySearchFunc(l.Counts, c, func(a, b ConflictCount) int {
		return cmp.Or(cmp.Compare(a.Table, b.Table), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Action, b.Action))
	})
	if ok {
		l.Counts[i].Count += c.Count
		return
	}
	l.Counts = slices.Insert(l.Counts, i, c)
}
