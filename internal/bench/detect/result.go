package main

import (
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"slices"
	"time"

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

func ms(d time.Duration) float64 { return math.Round(float64(d.Microseconds())/100) / 10 }

// conclude calculates the percentiles.
func conclude(f *figures.Outcome) {
	if f == nil || len(f.Samples) == 0 {
		return
	}
	slices.Sort(f.Samples)
	f.Trials = max(f.Trials, len(f.Samples))
	f.P50, f.P99 = plot.Percentile(f.Samples, 50), plot.Percentile(f.Samples, 99)
}

func readBook(file string) (figures.Detections, error) {
	var b figures.Detections
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return b, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &b)
	}
	return b, err
}

// put replaces the case of that name, or adds it, in the order of the cases.
func put(b *figures.Detections, r figures.Detection) {
	if i := slices.IndexFunc(b.Cases, func(o figures.Detection) bool { return o.Name == r.Name }); i >= 0 {
		b.Cases[i] = r
	} else {
		b.Cases = append(b.Cases, r)
	}
	order := map[string]int{}
	for i, c := range cases() {
		order[c.name] = i
	}
	slices.SortStableFunc(b.Cases, func(x, y figures.Detection) int { return order[x.Name] - order[y.Name] })
}

func find(b figures.Detections, name string) (figures.Detection, bool) {
	i := slices.IndexFunc(b.Cases, func(r figures.Detection) bool { return r.Name == name })
	if i < 0 {
		return figures.Detection{}, false
	}
	return b.Cases[i], true
}
