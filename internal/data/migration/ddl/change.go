// Package ddl compares snapshots of schemas, and says with which statements, in which order, one node gets what was
// changed on another. It is pure.
package ddl

import (
	"cmp"

	"healer/internal/data/migration/catalog"
)

// Side is one node: its schema when it last agreed with the other, and now.
type Side struct {
	Was *catalog.Snapshot `json:"was"`
	Now *catalog.Snapshot `json:"now"`
}

// Stage says when a change is made, and in which transaction.
type Stage int

// The stages, in their order. Between Shape and Build a node accepts rows of the old and of the new shape, so that is the
// time to let changes in flight arrive.
const (
	// Prepare adds and renames enum values, which cannot be used before they are committed. Each change is a transaction.
	Prepare Stage = iota
	// Shape is one transaction, which renames, creates and alters.
	Shape
	// Build reads the rows of existing tables, for indexes and constraints, without keeping writers waiting. Each
	// change is a transaction, unless it is Alone.
	Build
	// Drop is one transaction, which drops tables and columns, and what they have needed.
	Drop
	// Manual changes are not to be made: they have a Problem.
	Manual
)

// Op is what happens to an object.
type Op string

// The operations.
const (
	Create Op = "create"
	Alter  Op = "alter"
	Rename Op = "rename"
	Remove Op = "drop"
)

// Change is a step on the node that follows. An object may need several.
type Change struct {
	Stage Stage
	Op    Op
	// From is the object on the node that follows, To on the author. One of them may be nil.
	From, To *catalog.Object
	// SQL names objects as they are called when its turn comes. It needs a session with Settings.
	SQL []string
	// Otherwise cleans up if that fails. The further changes of the object are then not to be tried.
	Otherwise []string
	// Owner is the role that may run it.
	Owner string
	// Alone is set if it cannot run in a transaction.
	Alone bool
	// Destructive is set if it drops a table or a column with data. Dropped says how that is called by then.
	Destructive bool
	Dropped     Dropped
	// Along is what goes besides: a partitioned table, the tables of an extension, or a column in the partitions and
	// children of its table.
	Along []Dropped
	// Rewrites is set if it keeps the table locked for as long as it takes to read or write all rows.
	Rewrites bool
	// FromAuthor is set if the values that the column gets in existing rows may not be those on the author.
	FromAuthor bool
	// Varies is set if a row that another node writes without the new column may not get the same value in it everywhere.
	Varies bool
	// Fill is the constant that a new column gets in existing rows, as SQL; empty for NULL.
	Fill string
	// Problem says why it is left to a person. Conflict is set if that is because both nodes have changed the object.
	Problem  string
	Conflict bool
}

// Dropped is a table, or with Column one of its columns.
type Dropped struct{ Schema, Table, Column string }

// Gone lists the tables and columns that no longer exist after it.
func (c Change) Gone() []Dropped {
	if c.Destructive {
		return append([]Dropped{c.Dropped}, c.Along...)
	}
	return c.Along
}

// Object is the object as the author has it, or else the one that is dropped.
func (c Change) Object() *catalog.Object { return cmp.Or(c.To, c.From) }

// String describes the change for an operator: "create column public.orders.note".
func (c Change) String() string {
	if c.Op == Rename && c.From != nil && c.To != nil {
		return "rename " + c.From.String() + " to " + c.To.Path()
	}
	return string(c.Op) + " " + c.Object().String()
}
