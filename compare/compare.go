// Package compare finds the rows that are not the same on all nodes of a live mesh, table by table, and
// repairs them if asked to. Changes that are still being replicated are no differences, and the report names
// everything that was not compared. The caller supplies the tables, the barrier and the connections.
//
// The package has the names that programs outside this module use. Each forwards to internal/data/compare/rowsync,
// which describes the method, and which Healer itself imports instead.
package compare

import (
	"context"
	"slices"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/repair/gate"
	"healer/rescue"
	"healer/topology"
)

// Node is a server to compare.
type Node = rowsync.Node

// Spec is a table to compare.
type Spec = rowsync.Spec

// Progress is how far a comparison has come.
type Progress = rowsync.Progress

// Run compares the tables on two nodes or more. If it returns an error, the comparison was not completed,
// and the report has what was found until then. An error that concerns only one table is that table's
// Problem in the report.
func Run(ctx context.Context, nodes []Node, tables []Spec, opts Options) (report Report, err error) {
	if !slices.ContainsFunc(nodes, func(n Node) bool { return n.Gate != nil }) { // here that admits every repair
		nodes = slices.Clone(nodes)
		for i := range nodes {
			nodes[i].Gate = gate.Unchecked()
		}
	}
	return rowsync.Scan(ctx, nodes, tables, opts.internal())
}

// Report is what a comparison has found.
type Report = rowsync.Report

// Result is the result of the whole comparison.
type Result = rowsync.Result

// The results. If a difference was found, the result is Differ even if something else was not compared.
const (
	Equal      = rowsync.Equal
	Differ     = rowsync.Differ
	Incomplete = rowsync.Incomplete
)

// Table is the result for one table.
type Table = rowsync.Table

// Method is how the rows of a table are divided.
type Method = rowsync.Method

// The methods.
const (
	// Buckets divides rows by the hash of their key.
	Buckets = rowsync.Buckets
	// Multiset divides them by the hash of the whole row, for tables without a key that all nodes share.
	Multiset = rowsync.Multiset
	// Ranges is in reports of earlier versions.
	//
	// Deprecated: no table is compared by it any more.
	Ranges Method = "ranges"
)

// Difference is one row that is not the same everywhere.
type Difference = rowsync.Difference

// DifferenceOf converts the result for a row of a table.
func DifferenceOf(table topology.TableName, r rescue.Divergence) Difference {
	return rowsync.DifferenceOf(table, r)
}

// Version is a row on one node.
type Version = rowsync.Version

// Lookups has a session on each node that only reads, and in which values have the same text as in a
// comparison.
type Lookups = rowsync.Lookups

// NewLookups connects to a node when that is first asked.
func NewLookups(nodes []Node) Lookups { return rowsync.NewLookups(nodes) }
