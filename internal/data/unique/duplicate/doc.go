// Package duplicate finds the rows of two live nodes that have one key or unique value, and decides which of them stays: for
// package apply, or later for package repoint, if rows may reference them. It writes no rows.
package duplicate
