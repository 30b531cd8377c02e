// Package gap replays a gap: the transactions of one node (the origin) that another node (the laggard, or target) lacks. It
// reads them from the WAL of a third node (the source), through a copy of a recovery slot (the clone). A recovery does this for
// a lost origin, and a relay for an origin that the laggard cannot reach.
package gap
