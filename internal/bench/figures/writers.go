package figures

import "fmt"

// Writers is the file of make bench-writers.
type Writers struct {
	Bare   []WritersRun `json:"bare"`
	Agents []WritersRun `json:"agents"`
}

// WritersRun is one run. The rates are transactions a second that all nodes have applied.
type WritersRun struct {
	Own    float64 `json:"own_rows"`
	Handed float64 `json:"handed_rows"`
	// Differing rows were left by conflicts, and were equal after Equal seconds. Only agents make them equal.
	Differing int     `json:"differing_rows,omitempty"`
	Equal     float64 `json:"equal_seconds,omitempty"`
	// Memory is the highest peak of an agent's resident memory.
	Memory float64 `json:"agent_mib,omitempty"`
}

// Table has the medians.
func (w Writers) Table() string {
	rate := func(title string, of func(WritersRun) float64) string {
		bare, agents := median(w.Bare, of), median(w.Agents, of)
		return fmt.Sprintf("| %s | %.0f | %.0f | %.2f |\n", title, bare, agents, agents/bare)
	}
	differing := median(w.Agents, func(r WritersRun) float64 { return float64(r.Differing) })
	equal := median(w.Agents, func(r WritersRun) float64 { return r.Equal })
	memory := median(w.Agents, func(r WritersRun) float64 { return r.Memory })
	return "| | without agents | with agents | ratio |\n|---|---:|---:|---:|\n" +
		fmt.Sprintf("| runs | %d | %d | |\n", len(w.Bare), len(w.Agents)) +
		rate("own rows, transactions a second", func(r WritersRun) float64 { return r.Own }) +
		rate("rows that change hands, transactions a second", func(r WritersRun) float64 { return r.Handed }) +
		fmt.Sprintf("| %.0f conflicting rows are equal after, s | never | %.1f | |\n", differing, equal) +
		fmt.Sprintf("| an agent's peak memory, MiB | | %s | |\n", ifMeasured(memory))
}
