package report

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Trial is what a run has shown about a user's own application.
type Trial struct {
	// Healthy is set if the cluster became healthy without a person, Equal if the nodes then had the same rows.
	Healthy bool `json:"healthy"`
	Equal   bool `json:"equal"`
	// CheckHeld has the result of the user's check by node; it is empty without one.
	CheckHeld map[string]bool `json:"check_held,omitempty"`
	// PausesMS has the longest time in which no write was possible, by node or for "primary", in milliseconds.
	PausesMS map[string]int64 `json:"pauses_ms"`
	// ClientFailures is how often a client has ended with an error, as it may when its node is lost.
	ClientFailures int     `json:"client_failures"`
	Tables         []Table `json:"tables,omitempty"`
	// NotChecked and Advice are sentences for the user.
	NotChecked []string `json:"not_checked"`
	Advice     []string `json:"advice,omitempty"`
}

// Table has what Healer had to decide about in one of the application's tables. Conflicts and Duplicates count rows,
// LeftOut the unsent transactions of a lost node that were not applied.
type Table struct {
	Name       string `json:"name"`
	Conflicts  int    `json:"conflicts"`
	Duplicates int    `json:"duplicates"`
	LeftOut    int    `json:"left_out"`
}

// Verdict returns the trial as labelled lines.
func (t Trial) Verdict() [][2]string {
	yes := map[bool]string{true: "yes", false: "NO"}
	lines := [][2]string{{"healthy without a person", yes[t.Healthy]}, {"equal on all nodes", yes[t.Equal]}}
	if len(t.CheckHeld) > 0 {
		lines = append(lines, [2]string{"your check held", byName(t.CheckHeld, func(held bool) string { return yes[held] })})
	}
	lines = append(lines,
		[2]string{"longest time without writes", byName(t.PausesMS, func(ms int64) string { return fmt.Sprint(ms, " ms") })},
		[2]string{"clients that failed and were started again", fmt.Sprint(t.ClientFailures)})
	for _, x := range t.Tables {
		lines = append(lines, [2]string{x.Name, fmt.Sprintf("rows in conflict %d, duplicates %d, transactions left out %d",
			x.Conflicts, x.Duplicates, x.LeftOut)})
	}
	for _, what := range t.NotChecked {
		lines = append(lines, [2]string{"not checked", what})
	}
	for _, what := range t.Advice {
		lines = append(lines, [2]string{"advice", what})
	}
	return lines
}

func byName[T any](all map[string]T, text func(T) string) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		parts = append(parts, name+" "+text(all[name]))
	}
	return strings.Join(parts, ", ")
}
