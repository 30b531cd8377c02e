// Package detector determines which nodes of the mesh are up, and records the evidence.
//
// Each member, which is the agent of a node or a witness without a database, probes every server and shares what it finds. A
// member accuses a node when its probes are refused or go unanswered; any answer from the server refutes that. An episode is a
// counter that increases each time that a node comes back.
//
// The core is the Judge, a pure state machine that takes evidence and the time, and returns verdicts. It has no clock or
// goroutine and does no I/O, so golden scripts and property tests can check each of its rules. Around it, Detector runs one
// probe loop per node, exchanges evidence with the other agents through a Gossip, and publishes the verdicts that change.
//
// It guarantees that:
//   - a node is declared failed only if a majority of the configured members accuse it, and no member has a
//     fresh answer from it;
//   - an agent that is cut off from the majority abstains, and says why;
//   - silence counts only after it has lasted for a time that grows with the round trip to the server.
//
// The package must never import a database driver or a network library: detector/gossip carries the messages, and
// postgres/probe probes the servers.
package detector
