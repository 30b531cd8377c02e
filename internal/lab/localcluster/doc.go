// Package localcluster runs a whole cluster on this machine: the servers of package localpg, the
// configuration file, and an agent process for each node. Tests, benchmarks, chaos runs and the
// demo all get their clusters here.
//
// An agent dies with its caller, however that ends. The package knows of an agent only what an
// operator does: its command line, its log and its status.
package localcluster
