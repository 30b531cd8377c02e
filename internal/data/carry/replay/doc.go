// Package replay copies a lost node's missing transactions from one survivor to another, exactly once. The origin is the lost
// node, which first committed them. The source is a survivor that has applied them, the target is a laggard that lacks them,
// and the gap is the range of transactions that the target lacks. Replay reads the gap from the source's WAL, checks that no
// transaction is missing there, and passes the changes to package apply. ReplayBacklog does the same for a live origin, in
// place of a stopped apply worker.
//
// Nothing is skipped silently: a change that cannot be applied as it was made stops the replay with a permanent *topology.Fault
// that names the table and the remedy. PostgreSQL errors that are not about the data (a lost connection, a shutdown, a
// deadlock) are returned wrapped, and the caller classifies them.
package replay
