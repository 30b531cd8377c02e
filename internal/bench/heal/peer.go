package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"healer/internal/bench/ace"
	"healer/internal/bench/figures"
)

// races runs a contest for each size, and writes the results.
func races(ctx context.Context, o options, out io.Writer) error {
	results := figures.Races{Gap: o.rows, Setting: o.setting()}
	for _, rows := range o.filled {
		o.fill = rows
		r, err := race(ctx, o, out)
		if err != nil {
			return fmt.Errorf("with %d rows: %w", rows, err)
		}
		results.Cases = append(results.Cases, r)
	}
	fmt.Fprint(out, "\n", results.Table())
	return figures.Save(o.file(o.out), o.setup, results)
}

// race measures several rounds of Healer, of which it takes the median, and then ACE on
// the same servers.
func race(ctx context.Context, o options, out io.Writer) (r figures.Contest, err error) {
	c, err := newCluster(ctx, o, out)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	rounds, err := measure(ctx, c, o, out)
	if err != nil {
		return r, err
	}
	healed := summarize(rounds, o)
	if err := failed(healed); err != nil {
		return r, err
	}
	r = figures.Contest{Rows: o.fill, Healer: healed.P50 / 1000}
	if o.ace == "" {
		return r, nil
	}
	took, err := c.byACE(ctx, o.runs)
	r.Peer = float64(took.Milliseconds()) / 1000
	r.Ratio = r.Peer / r.Healer
	fmt.Fprintf(out, "ACE: %s\n", took.Round(time.Millisecond))
	return r, err
}

// byACE makes the same loss without agents, and repairs each table with ACE as its manual
// describes: compare the survivors, then make the others equal to the one that has all
// rows.
func (c *cluster) byACE(ctx context.Context, n int) (time.Duration, error) {
	c.KillAgents()
	names := c.Mesh.Names()
	lost, source, laggard := names[0], names[1], names[2]
	if err := c.gap(ctx, n, lost, laggard, c.opts.rows/rowsPerTransaction); err != nil {
		return 0, err
	}
	dir, err := os.MkdirTemp(c.Dir(), "ace-")
	if err != nil {
		return 0, err
	}
	// Like the agent that heals, it runs beside one of the survivors.
	dsn := func(n string) string { return c.far.View(source, c.Addr(n)).DSN }
	program, err := ace.New(ctx, c.opts.ace, dir, []string{source, laggard}, dsn)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := c.Mesh.Kill(ctx, lost); err != nil {
		return 0, err
	}
	for _, table := range c.opts.written() {
		_, report, err := program.Diff(ctx, table)
		if err != nil || report == "" {
			return 0, errors.Join(fmt.Errorf("ACE found no difference in %s", table), err)
		}
		if _, err := program.Repair(ctx, table, report, source, source, laggard); err != nil {
			return 0, err
		}
	}
	took := time.Since(begin)
	// ACE need not keep origins and timestamps.
	return took, c.equal(ctx, n, "r", []string{source, laggard})
}
