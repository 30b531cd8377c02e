package figures

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"healer/chaos/report"
	"healer/internal/bench/bench"
	"healer/internal/lab/mutants"
)

// Mutant is a line in the file of make chaos-mutants. Each has its setup, because bugs can be tried one at a time.
type Mutant struct {
	report.Caught

	Setup bench.Setup `json:"setup"`
}

// ReadLines reads a file of JSON lines.
func ReadLines[T any](file string) (all []T, _ error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	for line := range bytes.Lines(text) {
		var result T
		if err := json.Unmarshal(line, &result); err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", file, len(all)+1, err)
		}
		all = append(all, result)
	}
	return all, nil
}

func rewriteMutants(page, file string) error {
	results, err := ReadLines[Mutant](file)
	if err != nil {
		return err
	}
	var caught []report.Caught
	var captions []string
	for _, m := range mutants.All() {
		if i := slices.IndexFunc(results, func(r Mutant) bool { return r.Mutant == m.Name }); i >= 0 {
			caught = append(caught, results[i].Caught)
			captions = append(captions, results[i].Setup.Caption())
		}
	}
	return bench.Rewrite(page, "bench-mutants", report.Mutants(caught)+strings.Join(distinct(captions), ""))
}

// rewriteSoak sums up the runs that draw from all faults.
func rewriteSoak(page, file string) error {
	runs, caption, err := readRuns(file)
	if err != nil {
		return err
	}
	var transactions, unjudged, violated int
	var faults []string
	for _, r := range runs {
		transactions += r.Transactions
		faults = append(faults, r.Faults...)
		unjudged += min(1, len(r.Trouble))
		violated += min(1, len(r.Violations))
	}
	const head = "| runs | transactions | faults | kinds of faults | not judged | with violations |\n" +
		"|---:|---:|---:|---:|---:|---:|\n"
	row := fmt.Sprintf("| %d | %d | %d | %d | %d | %d |\n",
		len(runs), transactions, len(faults), len(distinct(faults)), unjudged, violated)
	return bench.Rewrite(page, "bench-soak", head+row+caption)
}

// rewriteTrials sums up the runs of a real application, with a row for each value of --writers.
func rewriteTrials(mark string) writer {
	return func(page, file string) error {
		runs, err := ReadLines[report.Result](file)
		if err != nil {
			return err
		}
		text := "| writers | commit | runs | healthy without a person | equal | check held | rows in conflict | transactions left out |\n" +
			"|---|---|---:|---:|---:|---:|---:|---:|\n"
		for _, writers := range []string{"all", "primary"} {
			own := slices.DeleteFunc(slices.Clone(runs), func(r report.Result) bool { return r.Writers != writers })
			if len(own) == 0 {
				return fmt.Errorf("%s has no results with --writers %s", file, writers)
			}
			text += trialRow(own)
		}
		caption := fmt.Sprintf("\n*Healer %s, PostgreSQL %d, %d cores.*\n", runs[0].Version, runs[0].PG, runs[0].Cores)
		return bench.Rewrite(page, mark, text+caption)
	}
}

// trialRow counts a run without a verdict, but in no other column.
func trialRow(runs []report.Result) string {
	var healthy, equal, held, conflicts, leftOut int
	one := map[bool]int{true: 1}
	for _, r := range runs {
		v := r.Application
		if v == nil {
			continue
		}
		healthy += one[v.Healthy]
		equal += one[v.Equal]
		held += one[len(v.CheckHeld) > 0 && !slices.Contains(slices.Collect(maps.Values(v.CheckHeld)), false)]
		for _, table := range v.Tables {
			conflicts += table.Conflicts
			leftOut += table.LeftOut
		}
	}
	return fmt.Sprintf("| %s | %s | %d | %d | %d | %d | %d | %d |\n",
		runs[0].Writers, runs[0].Commit, len(runs), healthy, equal, held, conflicts, leftOut)
}

// rewriteRuns replaces the table of a series for which package report has one.
func rewriteRuns(page, file string) error {
	runs, caption, err := readRuns(file)
	if err != nil {
		return err
	}
	if err := report.Rewrite(page, runs); err != nil {
		return err
	}
	text, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	end := "<!-- " + strings.TrimSuffix(filepath.Base(file), ".jsonl") + ": end -->"
	return bench.Write(page, []byte(strings.Replace(string(text), "\n"+end, caption+end, 1)))
}

// readRuns reads what healer chaos soak -o json has printed. The caption has a line for each build that made runs.
func readRuns(file string) (runs []report.Result, caption string, err error) {
	runs, err = ReadLines[report.Result](file)
	if err != nil {
		return nil, "", err
	}
	if len(runs) == 0 {
		return nil, "", fmt.Errorf("%s has no results for it", file)
	}
	var majors, captions []string
	for _, r := range runs {
		majors = append(majors, strconv.Itoa(r.PG))
	}
	servers := strings.Join(distinct(majors), "/")
	for _, r := range runs {
		if r.Revision == "" {
			return nil, "", fmt.Errorf("%s, seed %d: the agents' build names no commit", file, r.Seed)
		}
		setup := bench.Setup{Version: r.Version, Commit: r.Revision, PostgreSQL: servers, Cores: r.Cores}
		captions = append(captions, setup.Caption())
	}
	return runs, strings.Join(distinct(captions), ""), nil
}

func distinct(all []string) []string { return slices.Compact(slices.Sorted(slices.Values(all))) }
