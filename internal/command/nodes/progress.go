package nodes

import (
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"healer/executor"
	"healer/internal/command/meter"
	"healer/internal/command/verify"
	"healer/internal/data/compare/rowsync"
	"healer/planner"
	"healer/topology"
)

// progress shows a run on standard error. It is the run's member.Display, and its local journal.
type progress struct {
	out  io.Writer
	last planner.StepKind
}

// Record names each kind of step as it begins.
func (p *progress) Record(entries ...executor.Entry) error {
	for _, e := range entries {
		if e.Event == executor.EntryIntent && e.Step.Kind != p.last {
			p.last = e.Step.Kind
			fmt.Fprintf(p.out, "%s: %s\n", e.Node, p.last)
		}
	}
	return nil
}

func (p *progress) Comparing() (report func(rowsync.Progress), end func()) {
	return verify.Watch(p.out)
}

func (p *progress) Copying(total int64) (moved func(int64), done func(topology.TableName, int64), end func()) {
	var rows atomic.Int64
	m := meter.Start(p.out, func(took time.Duration, bar bool) string { return copyLine(rows.Load(), total, took, bar) })
	return func(n int64) { rows.Add(n) }, func(t topology.TableName, n int64) { fmt.Fprintf(m, "  %s: %d rows\n", t, n) }, m.Stop
}

// copyLine is one line of progress; total is an estimate, 0 if unknown.
func copyLine(rows, total int64, took time.Duration, bar bool) string {
	text := fmt.Sprintf("%d rows copied, %d/s", rows, int64(float64(rows)/max(took.Seconds(), 0.001)))
	if total == 0 {
		return text
	}
	done, all := float64(rows), float64(total)
	return meter.Part(done, all, bar) + "  " + text + meter.Left(done, all, took)
}
