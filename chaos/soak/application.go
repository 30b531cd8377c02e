package soak

import (
	"context"
	"slices"

	"healer/chaos/internal/app"
	"healer/chaos/internal/ledger"
	"healer/chaos/internal/oneserver"
	"healer/chaos/internal/roaming"
	"healer/chaos/internal/session"
	"healer/chaos/internal/userapp"
	"healer/chaos/internal/wallets"
	"healer/chaos/report"
	"healer/chaos/scenario"
	"healer/chaos/workload"
)

// application is what writes to the cluster during a run, and knows what the cluster must make of that.
type application interface {
	// start starts the clients with run.write, just before the first fault.
	start(ctx context.Context) error
	// outlast returns when they have written for long enough after the last fault. It may set run.silent.
	outlast(ctx context.Context)
	// judge records the violations. It calls run.settle if it needs a cluster at rest.
	judge(ctx context.Context)
	// describe adds its figures to the result. It returns the files for a run that is kept: text, or values for JSON.
	describe(line *report.Result) map[string]any
}

// applicationKind is a row of applicationKinds.
type applicationKind struct {
	writesIn func(*scenario.Scenario) bool
	// schema returns its tables, beyond those of package workload, which every cluster has.
	schema func() []string
	// prepare stocks them, on a healthy cluster.
	prepare func(context.Context, *run) (application, error)
}

// applicationKinds returns those that write in a scenario, in the order in which they are judged.
func applicationKinds(s *scenario.Scenario) []applicationKind {
	type is = *scenario.Scenario
	all := []applicationKind{
		{func(s is) bool { return !s.Workload.None && !s.HandsOff }, func() []string { return nil }, prepareOrdinary},
		{func(s is) bool { return s.HandsOff && !hasWallets(s) }, app.Schema, prepareEveryday},
		{hasWallets, wallets.Schema, prepareWallets},
		{func(s is) bool { return s.Primary }, oneserver.Schema, prepareFollowers},
		{func(s is) bool { return s.Roaming }, roaming.Schema, prepareRoamers},
		{func(s is) bool { return s.Application.Given() }, userapp.Schema, prepareTrial},
	}
	return slices.DeleteFunc(all, func(k applicationKind) bool { return !k.writesIn(s) })
}

// scene returns where and when the clients write.
func (r *run) scene() ledger.Run {
	c := ledger.Run{Seed: r.s.Seed, Start: r.out.Run.Start}
	for _, s := range r.lab.Mesh().Nodes() {
		c.Nodes = append(c.Nodes, workload.Node{Name: s.Name(), On: s})
	}
	return c
}

// write runs clients until stopWriting, which also an interrupted run calls before it heals its faults.
func (r *run) write(ctx context.Context, clients []func(context.Context)) {
	r.stops = append(r.stops, session.Start(context.WithoutCancel(ctx), clients))
}

// stopWriting ends the clients, the last ones first. It may be called again.
func (r *run) stopWriting() {
	for _, stop := range slices.Backward(r.stops) {
		stop()
	}
	r.stops = nil
}
