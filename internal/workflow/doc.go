// Package workflow carries out plans on the servers. Agents and commands alike do that only through Run.
//
// Each kind of plan has a subpackage with its own state, handlers and rules: recovery, rejoin, linkheal, relay,
// schemachange and member. They share the packages step (nodes and sessions), gap (replaying missing
// transactions) and wait (waiting for replication).
//
// Sessions and locks end with the run (one attempt to carry out a plan) or with the process, and another agent can repeat any
// step after a crash at any point. Steps never decide what to do; the planner does.
package workflow
