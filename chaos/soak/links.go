package soak

import (
	"context"
	"slices"
	"sync"
	"time"

	"healer/api"
	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/internal/concurrent/beat"
)

// askAgents records once a second which agents call the cluster healthy, until stop is called. stop may
// be called again.
func (r *run) askAgents(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	start, answers := r.out.Run.Start, make([][]history.Healthy, len(r.lab.Names()))
	var asking sync.WaitGroup
	for i, node := range r.lab.Names() {
		asking.Go(func() {
			for beat.Sleep(ctx, time.Second) {
				asked := time.Since(start)
				if s, err := r.lab.Cluster().Status(ctx, node); err == nil && s.State == api.Healthy {
					answers[i] = append(answers[i], history.Healthy{Agent: node, Asked: asked, At: time.Since(start)})
				}
			}
		})
	}
	return func() {
		cancel()
		asking.Wait()
		r.out.Run.Healthy = slices.Concat(answers...)
	}
}

// duplicates judges the rows of the fault duplicate_key, which no client knows of.
func (r *run) duplicates(ctx context.Context) {
	if !slices.Contains(r.s.Faults(), string(fault.DuplicateKey)) {
		return
	}
	for _, n := range r.survivors() {
		if wrong, err := r.lab.SQL(n).Texts(ctx, fault.Unsettled); err != nil {
			r.violate("settled", "%s cannot be read on %s: %v", fault.Drift, n, err)
		} else if wrong[0] != "0" {
			r.violate("last_update", "after a duplicate key %s rows of %s are wrong or missing on %s", wrong[0], fault.Drift, n)
		}
	}
}
