// Package bykey looks up rows by key on several nodes, and repairs those that differ.
//
// A row that differs becomes a Suspect. It is read again after a barrier, a wait until all nodes have applied each other's
// commits, to rule out replication lag (judge.go). Package evidence then finds out when each version was written (examine.go),
// and package conflict picks the winner. The repair is admitted by the gate, the losing versions are saved, and the winner is
// written (decision.go). Repaired rows are compared again. One barrier and the comparison that follows it are called a round.
//
// The compared nodes are called survivors even when no node is lost, and a table on one of them is called a replica.
package bykey
