// Package verify is `healer verify`: it finds the tables that the live nodes of a cluster
// replicate, compares them with package rowsync, and shows the result.
//
// It connects to the servers itself and needs no agent. Nothing is repaired while a recovery runs
// or one of the nodes is fenced off. Exit code 0 means that every row was compared and is equal.
package verify
