package figures

import (
	"cmp"
	"fmt"
	"math"
	"strings"

	"healer/internal/text/plot"
)

// Detections is the file of make bench-detect.
type Detections struct {
	Cases []Detection `json:"cases"`
}

// Detection is one case.
type Detection struct {
	Name string `json:"name"`
	Outcome
	// Lan and Tuned are plain memberlist, with its defaults for a LAN and with the
	// agents' intervals; nil where it was not measured.
	Lan   *Outcome `json:"memberlist_lan,omitempty"`
	Tuned *Outcome `json:"memberlist_tuned,omitempty"`
}

// Outcome sums up a number of trials.
type Outcome struct {
	Trials int `json:"trials"`
	// P50 and P99 are from the fault to the last survivor's verdict, in ms; 0
	// where nothing is to be detected.
	P50 float64 `json:"p50_ms"`
	P99 float64 `json:"p99_ms"`
	// Wrong is the number of trials in which an observer judged a node failed that had
	// not.
	Wrong   int       `json:"wrong"`
	Samples []float64 `json:"samples_ms,omitempty"`
}

// Table has a row for each case.
func (b Detections) Table() string {
	return table("| case | to reach | trials | p50 | p99 | wrong | memberlist, LAN defaults | memberlist, tuned |\n|---|---|---|---|---|---|---|---|\n",
		rowsOf(b.Cases, Detection.Row))
}

// Row is the case's line of the table.
func (r Detection) Row() string {
	text, want := describe(r.Name)
	return fmt.Sprintf("| %s | %s | %d | %s | %s | %d | %s | %s |\n", text, want, r.Trials,
		formatTime(r.P50), formatTime(r.P99), r.Wrong, r.Lan.text(), r.Tuned.text())
}

// describe returns what happens in a case, and what the agents have to reach.
func describe(name string) (text, want string) {
	const killed, right = "p50 <= 150 ms, p99 <= 500 ms", "0 wrong"
	if length, ok := strings.CutPrefix(name, "agent_frozen_"); ok {
		return fmt.Sprintf("an agent frozen %s s (SIGSTOP)", strings.TrimSuffix(length, "s")), right
	}
	known := map[string][2]string{
		"postmaster_kill":           {"postmaster SIGKILL", killed},
		"postmaster_and_agent_kill": {"postmaster and agent SIGKILL", killed},
		"host_vanishes":             {"host vanishes (packets dropped, no reset)", "p50 <= 1.5 s, p99 <= 2.5 s"},
		"postgres_frozen":           {"PostgreSQL frozen (SIGSTOP of all its processes)", "p50 <= 2 s, p99 <= 3 s"},
		"overload_4x":               {"all cores loaded 4 times over", right},
		"one_way_loss":              {"one-way link loss, n1 to n3", right},
		"udp_loss_30":               {"30 % UDP loss", right},
		"latency_300ms":             {"300 ms latency each way", right},
	}[name]
	return cmp.Or(known[0], name), known[1]
}

// text returns the columns of a plain memberlist.
func (f *Outcome) text() string {
	switch {
	case f == nil:
		return "sees nothing: its process lives"
	case len(f.Samples) > 0:
		return fmt.Sprintf("p50 %s, p99 %s", formatTime(f.P50), formatTime(f.P99))
	default:
		return fmt.Sprintf("wrong in %d of %d", f.Wrong, f.Trials)
	}
}

// formatTime writes a time for readers.
func formatTime(ms float64) string {
	switch {
	case ms == 0:
		return ""
	case ms < 1000:
		return fmt.Sprintf("%.0f ms", ms)
	default:
		return fmt.Sprintf("%.2f s", ms/1000)
	}
}

// picture plots the cases in which something is to be detected.
func (b Detections) picture() []byte {
	bars := plot.Bars{
		Title: "From the fault to the last survivor's verdict: p50, line to p99", Y: plot.Axis{Label: "ms", Log: true},
		Bars: []plot.Bar{{Name: "healer"}, {Name: "memberlist, LAN defaults"}, {Name: "memberlist, tuned"}},
	}
	for _, r := range b.Cases {
		if r.P50 == 0 {
			continue
		}
		bars.Groups = append(bars.Groups, strings.ReplaceAll(r.Name, "_", " "))
		for i, f := range []*Outcome{&r.Outcome, r.Lan, r.Tuned} {
			p50, p99 := math.NaN(), math.NaN()
			if f != nil && f.P50 > 0 {
				p50, p99 = f.P50, f.P99
			}
			bars.Bars[i].Values, bars.Bars[i].High = append(bars.Bars[i].Values, p50), append(bars.Bars[i].High, p99)
		}
	}
	return plot.SVG(bars)
}
