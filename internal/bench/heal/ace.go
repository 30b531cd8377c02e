package main

import (
	"context"
	"errors"
	"time"

	"healer/internal/bench/ace"
	"healer/internal/bench/bench"
)

// byACE makes the same loss once, on servers that have never had agents, and repairs the table as ACE's manual
// describes: compare the survivors, then make the other equal to the one that has all rows.
func byACE(ctx context.Context, o options, d database) (ms []float64, err error) {
	const lost, source, laggard, table = "n1", "n2", "n3", "public.item"
	c, err := newCluster(ctx, o, d)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.gap(ctx, 0, lost, laggard); err != nil {
		return nil, err
	}
	// Like the agent that heals, it runs beside one of the survivors.
	dsn := func(n string) string { return c.far.View(source, c.Addr(n)).DSN }
	program, err := ace.New(ctx, o.ace, c.Dir(), []string{source, laggard}, dsn)
	if err != nil {
		return nil, err
	}
	begin := time.Now()
	if err := c.Mesh.Kill(ctx, lost); err != nil {
		return nil, err
	}
	_, report, err := program.Diff(ctx, table)
	if err != nil || report == "" {
		return nil, errors.Join(errors.New("ACE found no difference"), err)
	}
	if _, err := program.Repair(ctx, table, report, source, source, laggard); err != nil {
		return nil, err
	}
	ms = []float64{bench.Milliseconds(time.Since(begin))}
	// ACE need not keep origins and timestamps.
	return ms, c.equal(ctx, 0, "item::text", []string{source, laggard})
}
