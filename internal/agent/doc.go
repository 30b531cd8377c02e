// Package agent implements the healer agent process, which runs beside each PostgreSQL server. Agent opens its components in
// order, connects them, and closes them in reverse order. The main components are:
//   - observer reads the state of all nodes and builds the planner's input.
//   - scheduler asks the planner what to do and runs the plans. chores does the small tasks that need no plan.
//   - schemaSync applies one node's schema changes on the others.
//   - localNode maintains the replication slots and publications of the agent's own node.
//   - comparer compares rows in the background while all nodes are healthy.
//   - roleDriver takes part in the election of the primary, runs what package role decides, and answers load balancers.
//   - controller receives operators' commands, and orders reports what operators currently allow.
//   - reporter publishes events. history and statusSource provide the API's answers.
//
// Which of their loops waits for which is listed in schedule.Exclusions.
//
// The reconcile loop is level-triggered: each pass (iteration) observes the mesh, asks the planner and runs the plan, regardless
// of what happened before. An agent can therefore be started at any point of a recovery and continue it. Neither the content of
// a plan nor whether it runs depends on events or on the journal; see schedule.Table.Follow.
// Some decisions do depend on memory.json, which stores what can no longer be read once a node
// is lost. Without that file the planner may refuse to act, and may not notice that a node was restored to an older state.
package agent
