// Package rescue is the data path of a recovery. It copies a lost node's missing transactions from one survivor to another,
// exactly once, and then proves that the survivors are equal. The origin is the lost node, which first committed the
// transactions. The source is a survivor that has applied them, the target is a laggard that lacks them, and the gap is the
// range of transactions that the target lacks.
//
//   - Session holds the exclusive right to apply the origin's transactions on the target. The advisory lock and the replication
//     origin belong to one database session, and are released with it.
//   - Stream reads a clone of the source's recovery slot. It returns the source's WAL as row changes, with the replication
//     origin and origin LSN of each transaction.
//   - Replay selects the transactions of the gap and applies, in commit order, those that the target lacks. Each commits
//     together with the target's progress. Every key that the gap wrote is recorded in Touched.
//   - Verify compares the touched rows on all survivors, repairs differences (by default the last update wins),
//     and compares again.
//
// Nothing is skipped silently: a change that cannot be applied as it was made stops the replay with a permanent *topology.Fault
// that names the table and the remedy. PostgreSQL errors that are not about the data (a lost connection, a shutdown, a
// deadlock) are returned wrapped, and the caller classifies them.
//
// One case is not repaired, because it appears in no WAL that is read: the target changes a row's key while the gap deletes
// that row or gives it a third key. The source skips the target's change, and the row remains only on the target, under a key
// that the gap has not touched. PostgreSQL itself leaves the same difference even when no node is lost.
//
// This package is the API for programs outside this module. Each name forwards to a package below internal/data, which Healer
// itself imports directly.
package rescue
