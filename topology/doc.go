// Package topology defines the types that all of Healer shares: the nodes of a mesh, their LSNs, subscriptions, slots and
// marks, and the Observation that combines them. A mark is a durable note that Healer keeps on a server, as the name of an
// unused replication origin.
//
// These are plain values: the package does no I/O, reads no clock and starts no goroutine, and only parsing can fail. Any
// package may import it, so it must import only the standard library.
package topology
