// Package role decides what a node does with the result of the election: when it serves as the primary, when it hands the role
// over, which servers are read-only, and which nodes confirm its commits. It is pure. The agent calls Role.Step with what it
// has observed, runs the actions that come back, and passes their results to a later Step.
//
// The rules are tables, which README.md repeats. A row is met by what has been observed, never by an action having been
// started. The first row that is not met gives the next action and the reason in the status.
//
//	takeover.go   what must hold before an elected node serves
//	serving.go    what must hold for as long as it serves
//	handover.go   what must hold before it gives the role away
//	writable.go   what must hold for a node to be a candidate
//	duties.go     what every agent keeps true on the servers
package role
