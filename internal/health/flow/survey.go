package flow

import (
	"context"
	"time"

	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// surveyPause is the pause between the observations of a survey.
const surveyPause = 500 * time.Millisecond

// Survey is for commands, which have no past to judge by. It watches the mesh until each link was
// seen to work or to have stopped, and returns the last observation too. That takes a moment if all is
// well, and about Patience if a link hangs.
func Survey(ctx context.Context, o Options) (topology.Observation, topology.Flows, error) {
	m := New(o)
	for {
		w := planner.World{Observation: m.Mesh.ObserveAll(ctx), Now: time.Now()}
		m.Look(ctx, w)
		if m.settled() {
			return w.Observation, m.Flows(w), context.Cause(ctx)
		}
		if err := postgres.Pause(ctx, surveyPause); err != nil {
			return w.Observation, nil, err
		}
	}
}

func (m *Monitor) settled() bool {
	for _, t := range m.tracks {
		if !t.stopped() && (!t.proved || !t.connected() && !t.still.last.applier.Copying) {
			return false
		}
	}
	return true
}
