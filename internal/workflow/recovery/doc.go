// Package recovery implements the steps of the plan for a lost node. It disables the survivors' subscriptions to that node
// (fencing), replays on each laggard the transactions that it lacks, and compares the rows that those transactions touched.
package recovery
