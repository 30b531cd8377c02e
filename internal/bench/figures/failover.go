package figures

import (
	"fmt"
	"strings"

	"healer/internal/bench/bench"
)

// Promotions is the file of make bench-failover.
type Promotions struct {
	Tail  int         `json:"tail_rows"`
	Cases []Promotion `json:"cases"`
}

// Promotion is one size of the table.
type Promotion struct {
	Rows int `json:"rows"`
	// Seconds has each run.
	Seconds []float64 `json:"seconds"`
}

// Table has the medians.
func (r Promotions) Table() string {
	var b strings.Builder
	b.WriteString("| rows of the table | promotion to all rows equal, s | ratio to the first |\n|---:|---:|---:|\n")
	for _, c := range r.Cases {
		seconds := bench.Median(c.Seconds)
		fmt.Fprintf(&b, "| %d | %.1f | %.2f |\n", c.Rows, seconds, seconds/bench.Median(r.Cases[0].Seconds))
	}
	return b.String()
}
