package figures

import (
	"fmt"
	"strings"
)

// Spread is how something was distributed over the runs, in milliseconds.
type Spread struct {
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
}

// Setting is how far apart the nodes were, and over how many tables the gap was spread.
type Setting struct {
	RTT     float64 `json:"rtt_ms"`
	Touched int     `json:"touched_tables"`
}

// apart describes it, after the size of the gap.
func (s Setting) apart() (text string) {
	if s.Touched > 1 {
		text = fmt.Sprintf(" in %d tables", s.Touched)
	}
	if s.RTT > 0 {
		text += fmt.Sprintf(", a round trip of %g ms", s.RTT)
	}
	return text
}

// Healing is the file of make bench-heal.
type Healing struct {
	Runs int     `json:"runs"`
	P50  float64 `json:"p50_ms"`
	P99  float64 `json:"p99_ms"`
	Max  float64 `json:"max_ms"`
	// Converged says whether the survivors were equal after every run;
	// ConvergedRuns after how many.
	Converged     bool              `json:"converged"`
	ConvergedRuns int               `json:"converged_runs"`
	Phases        map[string]Spread `json:"phases"`
	Rows          int               `json:"rows"`
	Nodes         int               `json:"nodes"`
	Durable       bool              `json:"durable"`
	Setting
	// Totals holds the times of all runs that converged, in order, in milliseconds.
	Totals []float64 `json:"totals_ms"`
}

// The phases in their order.
const (
	PhaseDetect  = "detect"
	PhasePlan    = "plan"
	PhasePublish = "tell"
)

// Phases returns all of them: until node.failed; from there until the first step; the
// steps by kind; and from the verdict until the event arrives.
func Phases() []string {
	return []string{PhaseDetect, PhasePlan, "fence", "observe", "clone", "advance", "subscribe", "verify", PhasePublish}
}

// Table has the total, then each phase.
func (r Healing) Table() string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n%d runs, of which %d converged; %d nodes, a gap of %d rows%s:\n\n| | p50 ms | p99 ms |\n|---|---:|---:|\n",
		r.Runs, r.ConvergedRuns, r.Nodes, r.Rows, r.apart())
	fmt.Fprintf(&b, "| kill to recovery.verified | %.0f | %.0f |\n", r.P50, r.P99)
	for _, n := range Phases() {
		fmt.Fprintf(&b, "| %s | %.0f | %.0f |\n", n, r.Phases[n].P50, r.Phases[n].P99)
	}
	return b.String()
}

// Races is the file of make bench-peer.
type Races struct {
	Gap int `json:"gap_rows"`
	Setting
	Cases []Contest `json:"cases"`
}

// Contest is one size of the table: how long it takes from the kill until the survivors
// are equal, with Healer, and with pgEdge ACE when it is started at the same instant.
type Contest struct {
	Rows   int     `json:"rows"`
	Healer float64 `json:"healer_s"`
	Peer   float64 `json:"peer_s,omitempty"`
	// Ratio is how many times as long the peer takes.
	Ratio float64 `json:"ratio,omitempty"`
}

// Table has a row for each size.
func (r Races) Table() string {
	var b strings.Builder
	b.WriteString("| rows of the table | Healer s | ACE s | ratio |\n|---:|---:|---:|---:|\n")
	for _, c := range r.Cases {
		fmt.Fprintf(&b, "| %d | %.2f | %.2f | %.1f |\n", c.Rows, c.Healer, c.Peer, c.Ratio)
	}
	return b.String()
}
