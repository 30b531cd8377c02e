// Package keyset records which rows a replay has written, so that they can be compared between the nodes afterwards.
//
// A gap is the transactions of a lost node that a surviving node has missed. They are replayed from the WAL of another survivor,
// the source. For each row that a gap writes (a touched row), the package keeps the key and what the WAL has shown about the row
// since: which node wrote or deleted it, and when. Large sets spill to disk.
package keyset
