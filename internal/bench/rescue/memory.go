package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"healer/internal/bench/bench"
)

// memory replays one transaction of five million rows, touched keys included, and prints
// the peak of this process's resident memory.
func memory(ctx context.Context, o options, out io.Writer) (err error) {
	c, err := newCluster(ctx, workload{n: 5_000_000, gap: oneInsert}, o.scale)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.reset(ctx); err != nil {
		return err
	}
	before, err := peak(true)
	if err != nil {
		return err
	}
	took, report, err := c.heal(ctx, o.spill)
	if err != nil {
		return err
	}
	after, err := peak(false)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "1 transaction of %d rows in %.1f s; resident memory: %s before, %s at the peak; touched keys: %s\n",
		report.Rows, took.Seconds(), before, after, report.Keys)
	return c.check(ctx)
}

// peak returns the highest resident memory so far; reset first lowers it to the present
// value.
func peak(reset bool) (string, error) {
	if reset {
		if err := os.WriteFile("/proc/self/clear_refs", []byte("5"), 0o600); err != nil {
			return "", err
		}
	}
	mib, err := bench.PeakMemory(os.Getpid())
	return fmt.Sprintf("%.0f MiB", mib), err
}

// latency replays gaps of one transaction, and prints the time from the creation of the
// slot's copy until the gap is durable; the connections are opened in that time.
func latency(ctx context.Context, o options, out io.Writer) (err error) {
	w := workload{n: 1, gap: func(int) string { return `insert into t values (1, 1, 'one')` }}
	c, err := newCluster(ctx, w, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	var all []float64
	for range max(o.reps, 9) {
		if err := c.reset(ctx); err != nil {
			return err
		}
		took, _, err := c.heal(ctx, o.spill)
		if err != nil {
			return err
		}
		if err := c.check(ctx); err != nil {
			return err
		}
		all = append(all, took.Seconds())
	}
	fmt.Fprintf(out, "a gap of 1 transaction, durable after the clone's creation: median %s of %d\n",
		time.Duration(bench.Median(all)*float64(time.Second)).Round(100*time.Microsecond), len(all))
	return nil
}
