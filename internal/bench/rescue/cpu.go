package main

import (
	"context"
	"syscall"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localpg"
)

// ownCPU returns the processor time of this process.
func ownCPU() float64 {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	seconds := func(t syscall.Timeval) float64 { return float64(t.Sec) + float64(t.Usec)/1e6 }
	return seconds(u.Utime) + seconds(u.Stime)
}

// nativeCPU returns the processor time of PostgreSQL's own apply, including its parallel
// workers.
func (c *cluster) nativeCPU(ctx context.Context, slot string) (figures.Usage, error) {
	var u figures.Usage
	sender, err := localpg.Column[int32](ctx, c.lost, `select active_pid from pg_replication_slots where slot_name = $1`, slot)
	if err != nil {
		return u, err
	}
	workers, err := localpg.Column[int32](ctx, c.laggard, `select pid from pg_stat_subscription where pid is not null`)
	if err != nil {
		return u, err
	}
	for _, pid := range sender {
		u.Source += bench.CPU(int(pid))
	}
	for _, pid := range workers {
		u.Laggard += bench.CPU(int(pid))
	}
	return u, nil
}
