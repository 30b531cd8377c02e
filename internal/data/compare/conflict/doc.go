// Package conflict decides which version of a row wins, and why. It is asked when a comparison finds a row that differs
// between nodes, when a replayed change finds a conflicting row, and when a row blocks an apply worker. If the evidence is not
// enough, the verdict is "undecided". The package is pure: it queries no server and reads no clock.
//
// Its comments use these terms:
//   - A stamp (keyset.Stamp) identifies a write by its commit timestamp and its origin, the node that first committed it (the
//     field Author).
//   - A version is dated if the stamp of its last write is known for certain.
//   - A gap is the transactions of a lost node that only some survivors have received. The sources have them, the laggards do
//     not.
//   - A fork is a split into two histories: that of a node that was promoted, restored or disconnected (the returned node),
//     and that of the survivors.
package conflict
