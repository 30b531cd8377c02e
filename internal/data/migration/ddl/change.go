// Package ddl compares schema snapshots, and generates the ordered statements that repeat the changes made on one node (the
// origin) on another (the target). It is pure.
package ddl

import (
	"cmp"

	"healer/internal/data/migration/catalog"
)

// Side is one node's schema at two times: when it last agreed with the other node (its base), and now.
type Side struct {
	Was *catalog.Snapshot `json:"was"`
	Now *catalog.Snapshot `json:"now"`
	// Leads is set if this is the only node that clients change. If both nodes have a new object, and it differs, the other node has
	// got it by replication, and has missed a later change.
	Leads bool `json:"-"`
}

// Stage says when a change is made, and in which transaction.
type Stage int

// The stages, in order. Between Shape (rename, create and alter) and Build a node accepts rows in both the old and the new table
// layout, so that is when the rows that are still being replicated should arrive.
const (
	// Prepare adds and renames enum values, which cannot be used until they are committed. Each change is its own transaction.
	Prepare Stage = iota
	// Shape renames, creates and alters objects, in one transaction.
	Shape
	// Build creates the indexes and constraints that need a scan of existing tables, without blocking writers. Each change is its
	// own transaction, unless it is Alone.
	Build
	// Drop drops tables, columns and the objects that they depended on, in one transaction.
	Drop
	// Manual changes must not be run: they have a Problem, and are left to an operator.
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

// Change is one step on the target. An object may need several.
type Change struct {
	Stage Stage
	Op    Op
	// From is the object on the target, and To the object on the origin. One of them may be nil.
	From, To *catalog.Object
	// SQL uses the names that objects have by the time it runs. It needs a session with Settings.
	SQL []string
	// Otherwise cleans up if SQL fails. The remaining changes to the object must then be skipped.
	Otherwise []string
	// Owner is the role as which the change is run.
	Owner string
	// Alone is set if the change cannot run inside a transaction block.
	Alone bool
	// Destructive is set if the change drops a table or a column with data. Dropped has its name at the time of the drop.
	Destructive bool
	Dropped     Dropped
	// Along is what else disappears: a partitioned table, the tables of an extension, or the same column in the table's
	// partitions and inheritance children.
	Along []Dropped
	// Rewrites is set if the change keeps the table locked while it scans or rewrites all rows.
	Rewrites bool
	// FromOrigin is set if the values that existing rows get in the column may differ from those on the origin.
	FromOrigin bool
	// Varies is set if a row that another node writes without the new column may get different values in it on different nodes.
	Varies bool
	// Fill is the constant that a new column gets in existing rows, as SQL; empty for NULL.
	Fill string
	// Problem says why the change is left to an operator. Conflict is set if the reason is that both nodes changed the object.
	Problem  string
	Conflict bool
}

// Dropped names a table or, if Column is set, one of its columns.
type Dropped struct{ Schema, Table, Column string }

// Gone lists the tables and columns that no longer exist after the change.
func (c Change) Gone() []Dropped {
	if c.Destructive {
		return append([]Dropped{c.Dropped}, c.Along...)
	}
	return c.Along
}

// Object returns the origin's version of the object, or the target's if the object is dropped.
func (c Change) Object() *catalog.Object { return cmp.Or(c.To, c.From) }

// String describes the change for an operator: "create column public.orders.note".
func (c Change) String() string {
	if c.Op == Rename && c.From != nil && c.To != nil {
		return "rename " + c.From.String() + " to " + c.To.Path()
	}
	return string(c.Op) + " " + c.Object().String()
}
