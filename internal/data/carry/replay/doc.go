// Package replay carries the transactions of a lost node F (the gap) from a survivor S that has them to a
// laggard T that lacks them, exactly once. It reads the gap from S's WAL, checks that the WAL is complete,
// and hands the changes to package apply.
//
// Nothing is skipped silently: a change that cannot be applied as it was made stops the replay with a
// permanent *topology.Fault that names the table and the remedy. PostgreSQL errors that are not about the
// data (a lost connection, a shutdown, a deadlock) are returned wrapped, and the caller classifies them.
package replay
