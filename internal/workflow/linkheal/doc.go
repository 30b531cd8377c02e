// Package linkheal heals links between live nodes that have stopped at a duplicate key or unique value. That is the one step
// of a plan of kind planner.Link, and what every other plan does when a link that it waits for stops: see package wait.
package linkheal
