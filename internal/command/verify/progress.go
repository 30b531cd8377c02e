package verify

import (
	"fmt"
	"io"
	"sync"
	"time"

	"healer/internal/command/meter"
	"healer/internal/data/compare/rowsync"
)

// Watch shows the progress of a long comparison on out. Pass it to report, and call end when the
// comparison is done.
func Watch(out io.Writer) (report func(rowsync.Progress), end func()) {
	var mu sync.Mutex
	var last rowsync.Progress
	m := meter.Start(out, func(took time.Duration, bar bool) string {
		mu.Lock()
		defer mu.Unlock()
		return clean(progressLine(last, took, bar))
	})
	return func(p rowsync.Progress) {
		mu.Lock()
		defer mu.Unlock()
		last = p
	}, m.Stop
}

// progressLine is one line of progress. The total is an estimate, so the line never shows all of it
// as done.
func progressLine(p rowsync.Progress, took time.Duration, bar bool) string {
	speed := float64(p.Rows) / max(took.Seconds(), 0.001)
	line := fmt.Sprintf("%s  %s rows, %s/s", meter.Part(float64(p.Rows), float64(p.Total), bar), number(p.Rows), number(int64(speed)))
	line += meter.Left(float64(p.Rows), float64(p.Total), took)
	if p.Differing > 0 {
		line += ", " + number(p.Differing) + " differ"
	}
	if p.Table != "" {
		line += "  " + p.Table
	}
	return line
}
