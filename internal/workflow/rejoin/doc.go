// Package rejoin has the steps of the plan for a node that has returned: it makes sure that this is the server that was
// lost, removes the fences, waits for both directions of each link, and does the comparisons that are pending.
package rejoin
