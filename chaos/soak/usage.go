package soak

import (
	"context"

	"healer/chaos/history"
)

// measure reads what the agents use, if the scenario asks for that. One that does not answer is left out.
func (r *run) measure(ctx context.Context) (all []history.Usage) {
	if !r.s.Measure {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.lim.Patience)
	defer cancel()
	for _, n := range r.lab.Names() {
		if u, err := r.lab.Usage(ctx, n); err != nil {
			r.log("what the agent of %s uses is not known: %v", n, err)
		} else {
			all = append(all, u)
		}
	}
	return all
}
