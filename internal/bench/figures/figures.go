// Package figures has the formats of the benches' result files, and makes the published tables and pictures from the
// files in bench/out. Its test fails for a page that has the figures of a run whose file was not kept.
package figures

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"healer/detector/gossip/sim"
	"healer/internal/bench/bench"
)

// File is a result file.
type File[T any] struct {
	Setup   bench.Setup `json:"setup"`
	Results T           `json:"results"`
}

// Save writes the results of a bench, with what bench.Describe has returned at its start.
func Save(file string, setup bench.Setup, results any) error {
	return bench.WriteJSON(file, File[any]{setup, results})
}

// Print shows those tables for which something was measured.
func Print(out io.Writer, tables ...string) {
	for _, t := range tables {
		if t != "" {
			fmt.Fprint(out, "\n", t)
		}
	}
}

// Rewrite replaces all measured tables and pictures of the repository in root by what its result files give.
func Rewrite(root string) error {
	all, err := pages(root)
	for _, page := range all {
		err = errors.Join(err, rewritePage(page, filepath.Join(root, "bench", "out")))
	}
	return err
}

// pages returns those that may have measured tables.
func pages(root string) ([]string, error) {
	manual, err := filepath.Glob(filepath.Join(root, "docs", "*.md"))
	results, err2 := filepath.Glob(filepath.Join(root, "bench", "*.md"))
	return append(manual, results...), errors.Join(err, err2)
}

// firstMark matches the line before a measured table, and captures its text.
const firstMark = `(?m)^<!-- (bench-.+|.+: written by make .+|make sim-detect: begin) -->$`

func rewritePage(page, dir string) error {
	text, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	var errs []error
	for _, m := range regexp.MustCompile(firstMark).FindAllStringSubmatch(string(text), -1) {
		file, write := source(m[1])
		if write == nil {
			errs = append(errs, fmt.Errorf("%s, %s: no bench makes this table: name its file in figures.source", page, m[0]))
		} else if err := write(page, filepath.Join(dir, file)); err != nil {
			errs = append(errs, fmt.Errorf("%s, %s: %w: run the command above the table", page, m[0], err))
		}
	}
	return errors.Join(errs...)
}

// writer puts the results of a file into a page.
type writer func(page, file string) error

// source returns the file behind a mark; the writer is nil if there is none.
func source(mark string) (string, writer) {
	name := strings.TrimPrefix(mark, "bench-")
	if series, ok := strings.CutSuffix(mark, ": written by make chaos-docs"); ok {
		return series + ".jsonl", rewriteRuns
	}
	switch {
	case strings.HasPrefix(name, "heal"): // each setting has its file, as heal-80ms.json
		return name + ".json", marked(mark, Healing.Table)
	case strings.HasPrefix(name, "peer"):
		return name + ".json", marked(mark, Races.Table)
	}
	known := map[string]struct {
		file  string
		write writer
	}{
		"clients":   {"clients.json", marked(mark, Clients.FailoverTable)},
		"quorum":    {"clients.json", marked(mark, Clients.QuorumTable)},
		"stalls":    {"stalls.json", marked(mark, Clients.StallsTable)},
		"failover":  {"failover.json", marked(mark, Promotions.Table)},
		"load":      {"verify.json", marked(mark, Verify.LoadTable)},
		"verify":    {"verify-whole.json", marked(mark, Verify.WholeTable)},
		"jobs":      {"verify-jobs.json", marked(mark, Verify.JobTable)},
		"writers":   {"writers.json", marked(mark, Writers.Table)},
		"idle":      {"idle.json", marked(mark, Idle.Table)},
		"ddl":       {"ddl.json", marked(mark, DDL.ChangeTable)},
		"lock":      {"ddl-lock.json", marked(mark, Locks.Table)},
		"temporary": {"ddl.json", marked(mark, DDL.TemporaryTable)},
		"rescue":    {"rescue.json", marked(mark, Replays.Table)},

		"detect verdicts":                        {"detect.json", rewriteDetections},
		"make sim-detect: begin":                 {"sim-detect.json", rewriteSimulation},
		"mutants: written by make chaos-mutants": {"mutants.jsonl", rewriteMutants},
	}[name]
	return known.file, known.write
}

// marked writes a table between the marks of that name.
func marked[T any](mark string, render func(T) string) writer {
	return func(page, file string) error {
		saved, err := bench.ReadJSON[File[T]](file)
		if err != nil {
			return err
		}
		text := render(saved.Results)
		if text == "" {
			return fmt.Errorf("%s has no results for it", file)
		}
		if saved.Setup.Commit == "" {
			return fmt.Errorf("%s does not say what was measured", file)
		}
		return bench.Rewrite(page, mark, text+saved.Setup.Caption())
	}
}

func rewriteDetections(page, file string) error {
	results, err := bench.ReadJSON[Detections](file)
	if err != nil {
		return err
	}
	return errors.Join(bench.Rewrite(page, "bench-detect verdicts", results.Table()), bench.Write(beside(page, "detection.svg"), results.picture()))
}

// plottedLoss is the share of lost packets in the picture of make sim-detect.
const plottedLoss = 0.05

func rewriteSimulation(page, file string) error {
	results, err := bench.ReadJSON[struct{ Cases []sim.Row }](file)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(page)
	if err != nil {
		return err
	}
	text, err = sim.Insert(text, sim.Table(results.Cases))
	if err != nil {
		return err
	}
	return errors.Join(bench.Write(page, text), bench.Write(beside(page, "sim-detect.svg"), sim.Picture(results.Cases, plottedLoss)))
}

func beside(page, name string) string { return filepath.Join(filepath.Dir(page), name) }

// table is empty if it has no rows.
func table(head, rows string) string {
	if rows == "" {
		return ""
	}
	return head + rows
}
