// Package wal reads a node's WAL as row changes, through logical decoding, and matches the tables in it with
// those of another node.
//
// A Stream delivers the pgoutput messages of a slot. A Reader turns the messages into changes. A Catalog looks up the
// current names of the tables and columns in them, which may have been renamed since. A Binding maps a decoded relation
// to a table definition.
//
// The origin is the node that first committed a transaction, the source is the node whose WAL is read, and the target is the
// node on which the changes are applied.
package wal
