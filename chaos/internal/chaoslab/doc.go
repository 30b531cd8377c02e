// Package chaoslab runs a real cluster on this machine and injects faults into it:
// servers of package localpg, agents as processes, and a network between them in which
// every link can be broken.
//
// Everything that it starts ends with it. A killed server refuses connections, as a real
// one does, although its clients reach it through proxies. The package must never know
// what the faults are for.
package chaoslab
