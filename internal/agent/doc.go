// Package agent wires the healer agent process, which runs beside each PostgreSQL server. It opens the packages below
// it in order, gives each what it needs, and closes them in reverse order. docs/internals/architecture.md shows what they do.
//
// An agent has parts that last, such as gossip, the election and the API, and work, which a reload may replace. Its
// periodic jobs are the table in jobs.go, and its other loops start in loops.go.
package agent
