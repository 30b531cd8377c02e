// Package agent runs one agent. Agent opens the parts in order, connects them, and closes them in reverse
// order. The work is done by these:
//   - observer reads the mesh, and assembles the planner's input
//   - scheduler decides and runs plans, by the table of package schedule; chores does the rest of a decision
//   - localNode keeps the slots and publications of the agent's own node
//   - comparer compares rows while nothing is lost
//   - controller takes operators' commands; orders says what they allow
//   - reporter publishes events; history and statusSource answer the API
//
// The reconcile loop is level-triggered: each pass observes the mesh, asks the planner and runs the plan,
// whatever happened before. So an agent may start in the middle of anything and continue. No
// decision depends on events or the journal. Some do depend on the memory (memory.json), which keeps
// what cannot be read from a lost node: without it the planner may refuse, and may not notice that a
// node was restored to an older state.
package agent
