// Package primary tells load balancers where to send writes: which nodes are writable, and which one of them is the primary.
//
// Member runs an agent's part in the election; the rules are in package election. Balancers tracks where load balancers send
// clients. The rest is pure: Sight decides whether a node is writable, Lacks whether it has all transactions of earlier
// primaries, and EndTerms and JudgeOrder whether the other nodes apply the transactions of successive primaries in order.
//
// Nothing here prevents a client from writing to a node. Package data/server/access does that.
package primary
