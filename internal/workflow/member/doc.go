// Package member has the steps of the plans that change a node's membership of the mesh: add, readmit, rebuild and drop.
// Package planner makes these plans, and package executor runs them, in an agent or in a command. In the comments, "the node"
// is the one that the plan is about, and its "peers" are all the others.
//
// Every step can be repeated, so a new run of the plan completes a run that was killed. Meanwhile, records on the peers' servers
// (marks) keep the node out of the mesh.
package member
