package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/text/plot"
)

func (o options) setting() figures.Setting {
	return figures.Setting{RTT: bench.Milliseconds(o.rtt), Touched: o.touched}
}

// file adds the setting to the name of a file, so that each setting has its own.
func (o options) file(path string) string {
	ext := filepath.Ext(path)
	name := strings.TrimSuffix(path, ext)
	if o.rtt > 0 {
		name += fmt.Sprintf("-%gms", bench.Milliseconds(o.rtt))
	}
	if o.touched > 1 {
		name += fmt.Sprintf("-%dtables", o.touched)
	}
	return name + ext
}

func summarize(rounds []round, o options) figures.Healing {
	r := figures.Healing{Runs: len(rounds), Rows: o.rows, Nodes: o.nodes, Durable: o.durable, Setting: o.setting(), Phases: map[string]figures.Spread{}, Totals: []float64{}}
	phases := map[string][]float64{}
	for _, x := range rounds {
		if !x.converged {
			continue
		}
		r.ConvergedRuns++
		r.Totals = append(r.Totals, bench.Milliseconds(x.total))
		for _, n := range figures.Phases() {
			phases[n] = append(phases[n], bench.Milliseconds(x.phases[n]))
		}
	}
	r.Converged = r.ConvergedRuns == r.Runs
	r.P50, r.P99, r.Max = plot.Percentile(r.Totals, 50), plot.Percentile(r.Totals, 99), plot.Percentile(r.Totals, 100)
	for n, all := range phases {
		r.Phases[n] = figures.Spread{P50: plot.Percentile(all, 50), P99: plot.Percentile(all, 99)}
	}
	return r
}

// failed returns an error when a run did not converge.
func failed(r figures.Healing) error {
	if r.Converged {
		return nil
	}
	return fmt.Errorf("%d of %d runs did not converge", r.Runs-r.ConvergedRuns, r.Runs)
}

// write writes the results and their plot.
func write(r figures.Healing, o options) error {
	return errors.Join(bench.Write(o.file(o.svg), svg(r)), figures.Save(o.file(o.out), o.setup, r))
}

// svg draws a bar for each phase, and the distribution of the totals.
func svg(r figures.Healing) []byte {
	bar := plot.Bar{Name: "median, with the 99th percentile"}
	for _, n := range figures.Phases() {
		bar.Values = append(bar.Values, r.Phases[n].P50)
		bar.High = append(bar.High, r.Phases[n].P99)
	}
	return plot.Sheet(1,
		plot.Bars{
			Title: fmt.Sprintf("Phases of a healing, %d runs", r.Runs), Y: plot.Axis{Label: "ms"},
			Groups: figures.Phases(), Bars: []plot.Bar{bar},
		},
		plot.Histogram{Title: "From the kill to recovery.verified", X: plot.Axis{Label: "ms"}, Y: plot.Axis{Label: "runs"}, Values: r.Totals},
	)
}
