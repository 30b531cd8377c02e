package soak

import (
	"context"
	"time"

	"healer/chaos/fault"
	"healer/chaos/history"
	"healer/chaos/internal/chaoslab"
	"healer/chaos/scenario"
	"healer/events"
	"healer/internal/concurrent/beat"
)

// Site is a user's own cluster in which a scenario is run.
type Site struct {
	World fault.World
	// Follow passes on the cluster's events. Without it no fault that waits for an event
	// is made.
	Follow func(told func(events.Event)) (stop func(), err error)
	// Rest waits until the cluster is at rest after the last fault.
	Rest func(context.Context)
	// Patience is how long the scenario's expected events may then take.
	Patience time.Duration
	// Log receives progress messages.
	Log func(format string, args ...any)
}

// Staged is the result.
type Staged struct {
	Faults []history.FaultRecord `json:"faults"`
	// Skipped are faults that were not made, with the reason.
	Skipped []string `json:"skipped,omitempty"`
	// Events is how many there were of each kind.
	Events map[string]int `json:"events"`
	// Unmet are the expectations of events that were not met.
	Unmet []string `json:"unmet,omitempty"`
}

// Stage makes the faults of a scenario in a user's own cluster, and heals them in any
// case, also when ctx ends. Then it waits until the cluster is at rest and the scenario's
// expected events have come. The error says what was not made or not healed.
func Stage(ctx context.Context, g *Site, s *scenario.Scenario) (Staged, error) {
	h := newHub()
	stop, err := g.Follow(h.add)
	if err != nil {
		return Staged{}, err
	}
	defer stop()
	start := time.Now()
	t := newTimeline(chaoslab.WithDoors(g.World, s.LinkOf), start, h, g.Log)
	t.run(ctx, s.Schedule, DefaultLimits().Vain)
	beat.Sleep(ctx, time.Until(start.Add(s.Length)))
	err = t.heal(context.WithoutCancel(ctx))
	out := Staged{Faults: t.faults(), Skipped: t.skipped.All()}
	if err == nil {
		g.Rest(ctx)
		wait, cancel := context.WithTimeout(ctx, g.Patience)
		defer cancel()
		out.Unmet = h.awaitAll(wait, s.Expect)
		out.Unmet = append(out.Unmet, s.Expect.Unwanted(h.all())...)
	}
	out.Events = h.count()
	return out, err
}
