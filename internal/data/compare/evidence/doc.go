// Package evidence finds out when a node's version of a row was really written, or the row deleted:
// from the node's log, and from commit timestamps where the catalogs vouch for them. It decides
// nothing.
package evidence
