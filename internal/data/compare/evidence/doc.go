// Package evidence finds out when a node's version of a row was really written, or when the row was deleted. It uses the
// node's retained WAL, and commit timestamps where the catalogs show that no table rewrite, restore or initial load has
// replaced them. It only gathers facts; package conflict decides.
package evidence
