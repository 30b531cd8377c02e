package demo

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"healer/events"
)

// Report is the result of a demo. All times are from the kill.
type Report struct {
	PostgresVersion string   `json:"postgres_version"`
	Nodes           []string `json:"nodes"`
	FailedNode      string   `json:"failed_node"`
	// Source is the survivor that the gap was carried from; Laggards has how many transactions each
	// laggard lacked.
	Source   string           `json:"source"`
	Laggards map[string]int64 `json:"laggards"`
	// GapRows were written on the failed node while its link was cut.
	GapRows int64 `json:"gap_rows"`
	// DetectedAfterMS and VerifiedAfterMS are from the kill to the arrival of node.failed and
	// recovery.verified; RejoinedAfterMS is from the node's start to the arrival of node.rejoined.
	// -1 means that it never arrived.
	DetectedAfterMS int64 `json:"detected_after_ms"`
	VerifiedAfterMS int64 `json:"verified_after_ms"`
	RejoinedAfterMS int64 `json:"rejoined_after_ms"`

	TransactionsRecovered int64 `json:"transactions_recovered"`
	RowsRepaired          int64 `json:"rows_repaired"`
	// RowsTouched is how many rows the recovery compared.
	RowsTouched int64            `json:"rows_touched"`
	PhasesMS    map[string]int64 `json:"phases_ms,omitempty"`
	Rejoined    bool             `json:"rejoined"`

	// Commits is nil without commit: quorum.
	Commits *Commits `json:"commits,omitempty"`

	// Converged is true if every row of every table was read on every node and found equal.
	Converged      bool     `json:"converged"`
	TablesCompared int      `json:"tables_compared"`
	RowsCompared   int64    `json:"rows_compared"`
	RowsDiffering  int64    `json:"rows_differing"`
	Differences    []string `json:"differences,omitempty"`

	// Written has the workload's transactions by node.
	Written map[string]int64 `json:"written"`
	// WritesDuringRecovery has, by survivor, the transactions committed from the kill to
	// recovery.verified; LongestPauseMS is the longest time between two commits of a writer then.
	WritesDuringRecovery map[string]int64 `json:"writes_during_recovery"`
	LongestPauseMS       int64            `json:"longest_pause_ms"`

	// Events counts the events received over NATS, by kind.
	Events map[events.Kind]int `json:"events"`
	// Error is why the run ended early; empty if it did not.
	Error string `json:"error,omitempty"`
	// TookMS is the duration of the whole run.
	TookMS int64 `json:"took_ms"`
}

// Commits are those of one client of the failed node. Present is how many of them the survivor with the fewest had after the recovery.
type Commits struct {
	Acknowledged int64 `json:"acknowledged"`
	Present      int64 `json:"present"`
}

func (c Commits) String() string {
	return fmt.Sprintf("%d commits acknowledged before the kill, %d present on every survivor", c.Acknowledged, c.Present)
}

func newReport(o Options) Report {
	return Report{
		Nodes: o.names(), FailedNode: o.Kill, Laggards: map[string]int64{},
		DetectedAfterMS: -1, VerifiedAfterMS: -1, RejoinedAfterMS: -1,
		Written: map[string]int64{}, WritesDuringRecovery: map[string]int64{}, Events: map[events.Kind]int{},
	}
}

// lines is the report as text.
func (r Report) lines() []string {
	if r.Error != "" {
		return append([]string{"the demo did not finish: " + r.Error}, r.Differences...)
	}
	replayed := "no gap was left to replay" // the agents' stores have closed it
	if r.Source != "" {
		replayed = fmt.Sprintf("%d transactions replayed from %s to %s",
			r.TransactionsRecovered, r.Source, byNode("%s (lacked %d)", r.Laggards))
	}
	lines := []string{
		fmt.Sprintf("detected %s after the kill, verified after %s", seconds(r.DetectedAfterMS), seconds(r.VerifiedAfterMS)),
		fmt.Sprintf("%s, %d rows repaired", replayed, r.RowsRepaired),
		fmt.Sprintf("survivors wrote on: %s; longest pause of a writer %d ms",
			byNode("%s %d transactions", r.WritesDuringRecovery), r.LongestPauseMS),
		fmt.Sprintf("%s rejoined %s after its start", r.FailedNode, seconds(r.RejoinedAfterMS)),
	}
	if r.Commits != nil {
		lines = append(lines, r.Commits.String())
	}
	if r.Converged {
		return append(lines, fmt.Sprintf("CONVERGED: %d rows of %d tables are equal on %s",
			r.RowsCompared, r.TablesCompared, strings.Join(r.Nodes, ", ")))
	}
	lines = append(lines, fmt.Sprintf("NOT CONVERGED: %d of %d rows differ", r.RowsDiffering, r.RowsCompared+r.RowsDiffering))
	return append(lines, r.Differences...)
}

// byNode lists each node with its number.
func byNode(format string, counts map[string]int64) string {
	var parts []string
	for _, n := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf(format, n, counts[n]))
	}
	return strings.Join(parts, ", ")
}

func seconds(ms int64) string { return fmt.Sprintf("%.2f s", float64(ms)/1000) }
