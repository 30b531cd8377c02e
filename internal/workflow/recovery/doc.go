// Package recovery has the steps of the plan for a lost node: it fences the survivors off from it, gives each laggard
// the transactions that it lacks, and compares the rows that these have touched.
package recovery
