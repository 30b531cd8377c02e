// Package rescue is the data path of a recovery. It carries the transactions of a lost
// node F (the gap) from a survivor S that has them to a laggard T that lacks them,
// exactly once, and then proves that the survivors are equal.
//
//   - Session is the right to apply F's transactions on T: advisory lock, replication
//     origin and progress belong to one database session, and end with it.
//   - Stream reads a clone of S's recovery slot: S's WAL as row changes, with the origin
//     and the origin LSN of each transaction.
//   - Replay filters out the transactions of the gap, applies those that T lacks in F's
//     order, each with its progress in one transaction of T, and records every key that
//     the gap wrote in Touched.
//   - Verify compares the touched rows on all survivors, repairs differences (by default
//     the last update wins), and compares again.
//
// Nothing is skipped silently: a change that cannot be applied as it was made stops the
// replay with a permanent *topology.Fault that names the table and the remedy. PostgreSQL
// errors that are not about the data (a lost connection, a shutdown, a deadlock) are
// returned wrapped, and the caller classifies them.
//
// One case is not repaired, because no log shows it: the laggard changes a row's key
// while the gap deletes that row or gives it yet another key. The source skips the
// laggard's change, and the row stays on the laggard alone, under a key that the gap has
// not touched. PostgreSQL itself leaves the same difference when no node is lost.
//
// The package has the names that programs outside this module use. Each forwards to a package below
// internal/data, which Healer itself imports instead.
package rescue
