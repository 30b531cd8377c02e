package figures

import (
	"fmt"

	"healer/internal/bench/bench"
)

// Healings are the results of make bench-heal.
type Healings []Healing

// Healing has the times of one cluster, from the kill until the survivors are equal.
type Healing struct {
	Name   string    `json:"name"`
	Healer []float64 `json:"healer_ms"`
	ACE    []float64 `json:"ace_ms,omitempty"`
}

// Table has a row for each cluster.
func (all Healings) Table() string {
	const head = "| database | runs | Healer, ms | ACE, ms | times Healer's |\n|---|---:|---:|---:|---:|\n"
	return table(head, rowsOf(all, func(r Healing) string {
		return fmt.Sprintf("| %s | %d | %s |\n", r.Name, len(r.Healer), besideACE(r.Healer, r.ACE))
	}))
}

// besideACE returns three cells: both times and the ratio of their medians.
func besideACE(healer, ace []float64) string {
	if len(ace) == 0 {
		return withWorst(healer) + " | |"
	}
	return fmt.Sprintf("%s | %s | %.1f", withWorst(healer), withWorst(ace), bench.Median(ace)/bench.Median(healer))
}
