// Package repoint combines two duplicate rows that describe the same thing. On each node the second row replaces the first,
// and the first row's children are changed to reference the second.
//
// Every node is changed separately, under a replication origin that the mesh does not forward. A child keeps the origin of its
// last write, and its commit time plus one microsecond. So it wins against its own earlier version on a node that was away, but
// against no other write. The record of the two rows on the servers (their mark) holds everything needed, so the work can be
// repeated for children that arrive late.
package repoint
