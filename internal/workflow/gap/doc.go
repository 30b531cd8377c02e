// Package gap applies on a laggard the transactions of one node that it lacks, from the WAL of another node that has
// them. A recovery does so for a lost node, a relay for one that the laggard cannot reach.
package gap
