// Package upkeep keeps the servers ready for the next failure: their slots, publications, event triggers, sequences and
// roles. Most of it runs as jobs of package periodic.
package upkeep
