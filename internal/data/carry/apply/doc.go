// Package apply writes one node's transactions to another node, each exactly once, as fast as that node can take them. The origin
// is the node that first committed the transactions, usually a lost one. The target is the node that is written, usually a
// laggard, and the gap is the range of transactions that it lacks. A pass is one attempt to apply the gap; some errors end a pass
// and start another.
//
// A Session holds the target's replication origin for the origin node, so that rows and progress commit together. Calls applies
// the changes: in bulk, by a generated DO block (a "program") or by COPY, where nothing can conflict, and row by row where
// something may. Intact applies a transaction either unchanged or not at all.
//
// A conflict concerns two versions of one row (conflicts.go). A clash concerns two different rows with the same
// unique value (clash.go).
package apply
