// Package keeper creates the recovery slots of one node and advances them. A recovery slot is an inactive logical slot that
// retains the WAL which a peer would need if a third node (neither this node nor that peer) were lost.
//
// It guarantees that, at any instant, the peer has flushed every transaction of a third node that precedes the slot's LSN in this
// node's WAL. So a copy of the slot can decode whatever the peer may lack. While a node cannot be read, slots are not advanced,
// which costs disk space but never data.
//
// It also maintains the history slot, which retains the node's recent WAL for a Window of time.
//
// The decisions (History, Decide, Window) are pure functions, and Keeper carries them out. The package imports only topology
// and planner; the caller supplies the Store that talks to the servers.
package keeper
