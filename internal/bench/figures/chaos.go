package figures

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"healer/chaos/report"
	"healer/internal/bench/bench"
	"healer/internal/lab/mutants"
)

// ReadMutants reads the file of make chaos-mutants; there are no results if it is missing.
func ReadMutants(path string) ([]report.Caught, error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	var all []report.Caught
	for dec := json.NewDecoder(f); ; {
		var c report.Caught
		if err := dec.Decode(&c); errors.Is(err, io.EOF) {
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		all = append(all, c)
	}
}

// WriteMutants replaces the table of deliberate bugs in a page.
func WriteMutants(page string, results []report.Caught) error {
	place := func(c report.Caught) int {
		return slices.IndexFunc(mutants.All(), func(m mutants.Mutant) bool { return m.Name == c.Mutant })
	}
	return report.RewriteMutants(page, slices.SortedStableFunc(slices.Values(results), func(a, b report.Caught) int { return place(a) - place(b) }))
}

func rewriteMutants(page, file string) error {
	results, err := ReadMutants(file)
	if err != nil {
		return err
	}
	return WriteMutants(page, results)
}

// rewriteRuns replaces the tables of a series of chaos runs, and the picture of the soak.
func rewriteRuns(page, file string) error {
	results, err := ReadRuns(file)
	if err != nil {
		return err
	}
	if err := report.Rewrite(page, results); err != nil || filepath.Base(file) != "chaos.jsonl" {
		return err
	}
	return bench.Write(beside(page, "chaos.svg"), report.SVG(results))
}

// ReadRuns reads what healer chaos soak -o json has printed.
func ReadRuns(path string) ([]report.Result, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	all, err := report.Read(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return all, nil
}
