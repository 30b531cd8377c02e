// Package step has what the steps of all kinds of plans share: the observed nodes with their sessions, advisory
// locks, and the marks for pending comparisons.
package step
