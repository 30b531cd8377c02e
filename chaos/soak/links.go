package soak

import (
	"context"
	"slices"
	"time"

	"healer/api"
	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/internal/concurrent/beat"
)

// askEach calls ask for every node at once. When collect is called, it ends them and returns what they have returned.
func askEach[T any](ctx context.Context, nodes []string, ask func(ctx context.Context, node string) []T) (collect func() []T) {
	var answers session.Log[T]
	var askers []func(context.Context)
	for _, node := range nodes {
		askers = append(askers, func(ctx context.Context) { answers.Add(ask(ctx, node)...) })
	}
	stop := session.Start(ctx, askers)
	return func() []T {
		stop()
		return answers.All()
	}
}

// healthOf records once a second whether an agent calls the cluster healthy.
func (r *run) healthOf(ctx context.Context, node string) (all []history.Healthy) {
	for start := r.out.Run.Start; beat.Sleep(ctx, time.Second); {
		asked := time.Since(start)
		if s, err := r.lab.Cluster().Status(ctx, node); err == nil && s.State == api.Healthy {
			all = append(all, history.Healthy{Agent: node, Asked: asked, At: time.Since(start)})
		}
	}
	return all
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
