package figures

import (
	"fmt"
	"slices"
	"strings"

	"healer/internal/bench/bench"
)

// DDL is the file of make bench-ddl.
type DDL struct {
	Changes   []Change    `json:"changes"`
	Temporary []Temporary `json:"temporary"`
}

// Change has the runs of one kind, in milliseconds since the transaction was sent.
type Change struct {
	Tables    int       `json:"tables"`
	Kind      string    `json:"kind"`
	Committed []float64 `json:"committed_ms"`
	Arrived   []float64 `json:"arrived_ms"`
	Still     []float64 `json:"still_ms"`
}

// Temporary is the time for one table, in milliseconds.
type Temporary struct {
	Form    string  `json:"form"`
	Without float64 `json:"without_ms"`
	With    float64 `json:"with_ms"`
	Ratio   float64 `json:"ratio"`
}

// ChangeTable has the medians, and in brackets the worst.
func (r DDL) ChangeTable() string {
	var b strings.Builder
	b.WriteString("| tables | a new | commits after, ms | is on all nodes after, ms | replication stands still, ms |\n|---:|---|---:|---:|---:|\n")
	for _, c := range r.Changes {
		fmt.Fprintf(&b, "| %d | %s | %s | %s | %s |\n", c.Tables, c.Kind, withWorst(c.Committed), withWorst(c.Arrived), withWorst(c.Still))
	}
	return b.String()
}

// TemporaryTable has a row for each form.
func (r DDL) TemporaryTable() string {
	var b strings.Builder
	b.WriteString("| a temporary table | without triggers, ms | with them, ms | ratio |\n|---|---:|---:|---:|\n")
	for _, t := range r.Temporary {
		fmt.Fprintf(&b, "| %s | %.2f | %.2f | %.2f |\n", t.Form, t.Without, t.With, t.Ratio)
	}
	return b.String()
}

func withWorst(ms []float64) string {
	return fmt.Sprintf("%.0f (%.0f)", bench.Median(ms), slices.Max(ms))
}

// Locks is the file of make bench-ddl for migrations beside several writers.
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
