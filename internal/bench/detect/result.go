package main

import (
	"slices"

	"healer/internal/bench/figures"
	"healer/internal/text/plot"
)

func plain(r *figures.Detection, tuned bool) *figures.Outcome {
	p := &r.Lan
	if tuned {
		p = &r.Tuned
	}
	if *p == nil {
		*p = &figures.Outcome{}
	}
	return *p
}

// conclude calculates the percentiles.
func conclude(f *figures.Outcome) {
	if f == nil || len(f.Samples) == 0 {
		return
	}
	slices.Sort(f.Samples)
	f.Trials = max(f.Trials, len(f.Samples))
	f.P50, f.P99 = plot.Percentile(f.Samples, 50), plot.Percentile(f.Samples, 99)
}

// put replaces the case of that name, or adds it, in the order of the cases.
func put(b *figures.Detections, r figures.Detection) {
	b.Cases = slices.DeleteFunc(b.Cases, func(o figures.Detection) bool { return o.Name == r.Name })
	b.Cases = append(b.Cases, r)
	order := map[string]int{}
	for i, c := range cases() {
		order[c.name] = i
	}
	slices.SortStableFunc(b.Cases, func(x, y figures.Detection) int { return order[x.Name] - order[y.Name] })
}
