package figures

import (
	"fmt"
	"strings"
)

// Replays is the file of make bench-rescue.
type Replays struct {
	Cases []Replay `json:"cases"`
}

// Replay is one case; times are medians, in seconds.
type Replay struct {
	Name   string  `json:"name"`
	Healer float64 `json:"healer_s"`
	Native float64 `json:"native_s"`
	// The times of all runs.
	Healers []float64 `json:"healer_runs_s"`
	Natives []float64 `json:"native_runs_s"`
	// The processor times of the last runs.
	HealerCPU Usage `json:"healer_cpu"`
	NativeCPU Usage `json:"native_cpu"`
	// BareCPU is the laggard's for the least SQL that writes as much, if that was measured.
	BareCPU float64 `json:"bare_cpu_s,omitempty"`
}

// Usage is the processor time, in seconds, that a replay took in each place. It shows
// what limits the replay, and hardly depends on the machine's other work.
type Usage struct {
	// Source is the walsender that decodes, Agent is healer, Laggard the
	// processes that apply.
	Source  float64 `json:"source_s"`
	Agent   float64 `json:"agent_s,omitempty"`
	Laggard float64 `json:"laggard_s"`
}

// Table has a row for each gap.
func (r Replays) Table() string {
	var b strings.Builder
	b.WriteString("| gap | Healer s | PostgreSQL s | processor s, Healer | processor s, PostgreSQL |\n|---|---:|---:|---:|---:|\n")
	for _, c := range r.Cases {
		fmt.Fprintf(&b, "| %s | %.2f | %.2f | %.2f + %.2f + %.2f | %.2f + %.2f |\n", c.Name, c.Healer, c.Native,
			c.HealerCPU.Source, c.HealerCPU.Agent, c.HealerCPU.Laggard, c.NativeCPU.Source, c.NativeCPU.Laggard)
		if c.BareCPU > 0 {
			fmt.Fprintf(&b, "| the same in a bare loop | | | 0 + 0 + %.2f | |\n", c.BareCPU)
		}
	}
	return b.String()
}
