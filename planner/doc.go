// Package planner decides what needs to be done in a mesh (Decide). The result is a Plan, or a Refusal that says why Healer
// does not act and what an operator can do.
//
// Terms used throughout:
//   - A node is lost when the agents have declared it failed. The other nodes are the survivors.
//   - To fence a node is to disable the survivors' subscriptions to it. They are then fenced off from it.
//   - A survivor's progress is the last commit LSN of the lost node (the origin) that it has applied. The watermark is the
//     highest progress of all survivors.
//   - A laggard is a survivor below the watermark, and its gap is the transactions that it lacks. A recovery
//     reads them from the WAL of another survivor (the source), through a copy of a recovery slot (the clone),
//     and applies them on the laggard (the target).
//   - A mark is a durable record on a server, stored as the name of an unused replication origin.
//   - Every agent decides, but only one, the acting agent, runs the plans. A run is one attempt to carry out a plan.
//
// The package is pure: the same input gives the same plan, including its IDs. It must never import anything that does I/O, read
// a clock or take a context. The current time is passed in as a value.
package planner
