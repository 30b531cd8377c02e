// Package keyset records the keys of the rows that a replayed gap has written (the touched rows), and what the WAL has shown
// about them since: which node wrote or deleted them, and when. Large sets spill to disk.
package keyset
