// Package postgres handles the connections to one PostgreSQL server: how it is reached, what its errors mean, and the statements
// that every replication engine needs.
//
// No error and no log line shows a password. If a host vanishes, both ends of a connection soon notice and close it. Every server
// or network error becomes a *topology.Fault, whose class says whether a retry can help. Wrap does that conversion, using the
// only table that classifies SQLSTATEs.
//
// This package does not depend on a replication engine; postgres/engine and its dialects do.
package postgres
