// Package wal reads a node's log as changes of rows, and finds the same table on another node.
//
// A Stream has the messages of a slot, a Reader makes changes of them, a Catalog tells what their tables and columns are
// called now, and a Binding connects those with a table's definition.
package wal
