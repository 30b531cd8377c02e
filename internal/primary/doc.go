// Package primary tells load balancers where to send writes: which nodes are writable, and which one of them is
// the primary.
//
// Member runs an agent's part in the election, which package election decides. Sight says whether a node is writable,
// Lacks whether it has the transactions of earlier primaries, and EndTerms and JudgeOrder whether the other nodes apply
// them in order: these are pure. Balancers shows where load balancers send clients.
//
// Nothing here keeps a client from writing to any node. Package data/server/access does that.
package primary
