// Package rejoin implements the steps of the plan for a node that has returned. It verifies that this is the
// server that was lost, enables the subscriptions to it again, waits for both directions of each link to catch
// up, and runs the pending comparisons.
//
// A reader is a node that subscribes to the returned node. If the returned node is a deposed primary, one that was lost and
// replaced by another, its tail is the transactions that it had committed but not sent. Each of them is either kept on all
// nodes, or saved and undone (tail.go, undo.go).
package rejoin
