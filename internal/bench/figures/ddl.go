package figures

import (
	"fmt"
	"strings"
)

// Locks are the results of make bench-ddl.
type Locks []Lock

// Lock has the runs of one migration. Pause is the longest time between two commits of a client of its table,
// Other that for another table.
type Lock struct {
	Kind      string    `json:"kind"`
	Committed []float64 `json:"committed_ms"`
	Pause     []float64 `json:"pause_ms"`
	Other     []float64 `json:"other_ms"`
	Writes    int       `json:"writes"`
	Failed    int       `json:"failed"`
	Wrong     int       `json:"wrong"`
}

// Table has the medians, and in brackets the worst.
func (r Locks) Table() string {
	const head = "| migration | commits after, ms | its table pauses, ms | another table, ms " +
		"| writes | failed | wrong values |\n|---|---:|---:|---:|---:|---:|---:|\n"
	var rows strings.Builder
	for _, l := range r {
		fmt.Fprintf(&rows, "| %s | %s | %s | %s | %d | %d | %d |\n",
			l.Kind, withWorst(l.Committed), withWorst(l.Pause), withWorst(l.Other), l.Writes, l.Failed, l.Wrong)
	}
	return table(head, rows.String())
}
