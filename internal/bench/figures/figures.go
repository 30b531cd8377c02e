// Package figures has the formats of the benches' result files, and makes the published tables from the
// files in bench/out. Its test fails for a page that has the figures of a run whose file was not kept.
package figures

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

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

// Rewrite replaces all measured tables of the repository in root by what its result files give.
func Rewrite(root string) error {
	all, err := pages(root)
	for _, page := range all {
		err = errors.Join(err, rewritePage(page, filepath.Join(root, "bench", "out")))
	}
	return err
}

// pages returns those that may have measured tables.
func pages(root string) ([]string, error) {
	manual, err := filepath.Glob(filepath.Join(root, "docs", "*", "*.md"))
	results, err2 := filepath.Glob(filepath.Join(root, "bench", "*.md"))
	return append(manual, results...), errors.Join(err, err2)
}

// firstMark matches the line before a measured table, and captures its text.
const firstMark = `(?m)^<!-- (bench-.+|.+: written by make .+) -->$`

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
	known := map[string]struct {
		file  string
		write writer
	}{
		"clients":     {"clients.json", marked(mark, Clients.FailoverTable)},
		"quorum":      {"clients.json", marked(mark, Clients.QuorumTable)},
		"stalls":      {"stalls.json", marked(mark, Clients.StallsTable)},
		"verify":      {"verify.json", marked(mark, Comparisons.Table)},
		"writers":     {"writers.json", marked(mark, Writers.Table)},
		"idle":        {"idle.json", marked(mark, Idle.Table)},
		"ddl":         {"ddl.json", marked(mark, Locks.Table)},
		"rescue":      {"rescue.json", marked(mark, Replays.Table)},
		"heal":        {"heal.json", marked(mark, Healings.Table)},
		"detect":      {"detect.json", marked(mark, Detections.Table)},
		"subscribers": {"subscribers.json", marked(mark, Subscribers.Table)},
		"soak":        {"chaos.jsonl", rewriteSoak},
		"mutants":     {"mutants.jsonl", rewriteMutants},
		"graphile":    {"graphile.jsonl", rewriteTrials(mark)},
		"powerdns":    {"powerdns.jsonl", rewriteTrials(mark)},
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

func rowsOf[T any](results []T, row func(T) string) string {
	var b strings.Builder
	for _, r := range results {
		b.WriteString(row(r))
	}
	return b.String()
}

// withWorst is the median, and in brackets the worst of several.
func withWorst(ms []float64) string {
	if len(ms) < 2 {
		return ifMeasured(bench.Median(ms))
	}
	return fmt.Sprintf("%.0f (%.0f)", bench.Median(ms), slices.Max(ms))
}

func ifMeasured(value float64) string {
	if value == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f", value)
}

// table is empty if it has no rows.
func table(head, rows string) string {
	if rows == "" {
		return ""
	}
	return head + rows
}
