// Package linkheal heals links between live nodes that have stopped at a duplicate key or unique value. It disables the
// subscription, applies the backlog itself while package duplicate decides each conflict, compares the affected rows, and
// enables the subscription again.
//
// This is the only step of a plan of kind planner.Link. Every other plan does the same when a link that it is waiting for
// stops; see package wait.
package linkheal
