package figures

import "fmt"

// Comparisons are the results of make bench-verify.
type Comparisons []Comparison

// Comparison has the runs on one pair of tables.
type Comparison struct {
	Rows      int       `json:"rows"`
	Differing int       `json:"differing_rows"`
	Healer    []float64 `json:"healer_ms"`
	ACE       []float64 `json:"ace_ms,omitempty"`
	// Memory is the highest peak of Healer's resident memory.
	Memory float64 `json:"healer_mib"`
}

// Table has a row for each pair.
func (all Comparisons) Table() string {
	const head = "| rows | of these differ | runs | Healer, ms | ACE, ms | times Healer's | Healer's memory, MiB |\n" +
		"|---:|---:|---:|---:|---:|---:|---:|\n"
	return table(head, rowsOf(all, func(r Comparison) string {
		return fmt.Sprintf("| %d | %d | %d | %s | %.0f |\n",
			r.Rows, r.Differing, len(r.Healer), besideACE(r.Healer, r.ACE), r.Memory)
	}))
}
