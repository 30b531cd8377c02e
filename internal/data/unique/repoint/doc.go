// Package repoint merges two rows that are one thing: on each node the one takes the place of the other, and gets its children.
//
// Every node is changed by itself, under an origin that the mesh does not forward. A child keeps the author of its last write,
// and its time but for a microsecond: so it wins against its own earlier version on a node that was away, and against no other
// write. All that is needed is in the mark of the two rows, so the work can be repeated for children that arrive late.
package repoint
