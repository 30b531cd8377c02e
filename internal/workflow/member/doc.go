// Package member has the steps of the plans that change a node's place in the mesh: add, readmit, rebuild and drop.
// Package planner makes these plans, and package executor runs them, in an agent or in a command.
//
// Every step may be repeated, so a run that was killed is completed by a new one. Marks on the survivors keep the
// node out meanwhile.
package member
