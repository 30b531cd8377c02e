package soak

import (
	"cmp"
	"context"

	"healer/chaos/fault"
	"healer/chaos/report"
	"healer/chaos/workload"
)

// ordinary runs the clients of package workload. Package check judges them, as a part of every run.
type ordinary struct {
	*run
	work *workload.Workload
}

func prepareOrdinary(_ context.Context, r *run) (application, error) { return &ordinary{run: r}, nil }

func (o *ordinary) start(ctx context.Context) (err error) {
	ctx = context.WithoutCancel(ctx)
	w := o.s.Workload
	o.work, err = workload.Start(ctx, workload.Options{
		Clients: w.Clients, Pace: w.Pace, LargeRows: w.LargeRows, Rates: cmp.Or(w.Rates, defaultRates()),
		Seed: o.s.Seed, Start: o.out.Run.Start, Nodes: o.scene().Nodes,
	})
	if err != nil {
		return err
	}
	o.stops = append(o.stops, func() {
		ctx, cancel := context.WithTimeout(ctx, o.lim.Settle)
		defer cancel()
		got := o.work.Stop(ctx)
		o.out.Run.Transactions, o.out.Run.Samples = got.Transactions, got.Samples
	})
	o.line.world = struct {
		fault.World
		fault.Application
	}{o.lab, o.work}
	return nil
}

// defaultRates are those of a scenario that names none. They include the tables with a foreign key, so
// that the checker parents has something to judge in every kind of run.
func defaultRates() workload.Rates {
	r := workload.DefaultRates()
	r.Buy, r.Amend, r.Expire = 8, 5, 2
	return r
}

func (*ordinary) outlast(context.Context)                {}
func (*ordinary) judge(context.Context)                  {}
func (*ordinary) describe(*report.Result) map[string]any { return nil }
