// Package trial has a user's own application as data: its commands, and what a run has shown about it.
package trial

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// Commands are shell commands. They run on this machine, with the variables that lead to a node.
type Commands struct {
	// Setup runs once, on the first node. It may be empty.
	Setup string `yaml:"setup,omitempty"`
	// Client runs beside each node, or on the primary, and is started again when it ends.
	Client string `yaml:"client,omitempty"`
	// Check runs on each node at the end, and must exit 0. It may be empty.
	Check string `yaml:"check,omitempty"`
}

// Given reports whether there is an application.
func (c Commands) Given() bool { return c != Commands{} }

// Show quotes the commands, so that a file cannot hide anything behind control characters.
func (c Commands) Show(w io.Writer) {
	for _, line := range [][2]string{{"setup", c.Setup}, {"client", c.Client}, {"check", c.Check}} {
		if line[1] != "" {
			fmt.Fprintf(w, "  %s: %q\n", line[0], line[1])
		}
	}
}

// Verdict is what a run has shown.
type Verdict struct {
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
	// Stops describe the links that have stopped, each with its cause.
	Stops []string `json:"stopped_links,omitempty"`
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

// Lines returns the verdict as labelled lines.
func (v Verdict) Lines() (lines [][2]string) {
	add := func(label string, texts ...string) {
		for _, text := range texts {
			lines = append(lines, [2]string{label, text})
		}
	}
	yes := map[bool]string{true: "yes", false: "NO"}
	add("healthy without a person", yes[v.Healthy])
	add("equal on all nodes", yes[v.Equal])
	if len(v.CheckHeld) > 0 {
		add("your check held", byName(v.CheckHeld, func(held bool) string { return yes[held] }))
	}
	add("longest time without writes", byName(v.PausesMS, func(ms int64) string { return fmt.Sprint(ms, " ms") }))
	add("clients that failed and were started again", fmt.Sprint(v.ClientFailures))
	add("link stopped", v.Stops...)
	for _, x := range v.Tables {
		add(x.Name, fmt.Sprintf("rows in conflict %d, duplicates %d, transactions left out %d", x.Conflicts, x.Duplicates, x.LeftOut))
	}
	add("not checked", v.NotChecked...)
	add("advice", v.Advice...)
	return lines
}

func byName[T any](all map[string]T, text func(T) string) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(all)) {
		parts = append(parts, name+" "+text(all[name]))
	}
	return strings.Join(parts, ", ")
}
