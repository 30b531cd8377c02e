// Package step provides what the steps of all kinds of plans share: the observed nodes and sessions to them, advisory locks, and
// the records on the servers (marks) of pending comparisons.
package step
