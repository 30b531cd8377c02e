package figures

import (
	"fmt"
	"strings"
)

// Writers is the file of make bench-writers.
type Writers struct {
	Bare   []WritersRun `json:"bare"`
	Agents []WritersRun `json:"agents"`
}

// WritersRun is one run.
type WritersRun struct {
	Loads []WritersLoad `json:"loads"`
	// Bulk is the time of an UPDATE of all rows. Without agents, the table has a trigger that does nothing.
	Bulk float64 `json:"bulk_seconds"`
	// Differing rows were left by conflicts, and were equal after Equal seconds. Only agents make them equal.
	Differing int     `json:"differing_rows,omitempty"`
	Equal     float64 `json:"equal_seconds,omitempty"`
	// Memory is the highest peak of an agent's resident memory.
	Memory float64 `json:"agent_mib,omitempty"`
}

// WritersLoad has the transactions a second that all nodes have applied, and the bytes of a node's WAL for each.
type WritersLoad struct {
	Name string  `json:"name"`
	Rate float64 `json:"rate"`
	WAL  float64 `json:"wal_bytes"`
}

// Table has the medians.
func (w Writers) Table() string {
	if len(w.Bare) == 0 || len(w.Agents) == 0 {
		return "no runs"
	}
	var loads strings.Builder
	for i, load := range w.Bare[0].Loads {
		rate := func(r WritersRun) float64 { return r.Loads[i].Rate }
		wal := func(r WritersRun) float64 { return r.Loads[i].WAL }
		bare, agents := median(w.Bare, rate), median(w.Agents, rate)
		fmt.Fprintf(&loads, "| %s, transactions a second | %.0f | %.0f | %.2f | %.2f |\n",
			load.Name, bare, agents, agents/bare, median(w.Agents, wal)/median(w.Bare, wal))
	}
	bulk := func(r WritersRun) float64 { return r.Bulk }
	bare, agents := median(w.Bare, bulk), median(w.Agents, bulk)
	differing := median(w.Agents, func(r WritersRun) float64 { return float64(r.Differing) })
	equal := median(w.Agents, func(r WritersRun) float64 { return r.Equal })
	memory := median(w.Agents, func(r WritersRun) float64 { return r.Memory })
	return "| | without agents | with agents | ratio | ratio of the WAL |\n|---|---:|---:|---:|---:|\n" +
		fmt.Sprintf("| runs | %d | %d | | |\n", len(w.Bare), len(w.Agents)) +
		loads.String() +
		fmt.Sprintf("| one UPDATE of all rows, s | %.2f | %.2f | %.2f | |\n", bare, agents, agents/bare) +
		fmt.Sprintf("| %.0f conflicting rows are equal after, s | never | %.1f | | |\n", differing, equal) +
		fmt.Sprintf("| an agent's peak memory, MiB | | %s | | |\n", ifMeasured(memory))
}
