package reconcile

import (
	"errors"
	"slices"
	"time"

	"healer/planner"
	"healer/topology"
)

// stallLimit is how long a returned node waits for a recovery that replays nothing. Its steps may wait for hours.
const stallLimit = 20 * time.Second

var errStalled = errors.New("the recovery made no progress, and the node is back to send its transactions itself")

// stallWatch ends a running recovery that only keeps an intact node out.
type stallWatch struct {
	node string
	// progress is that of the survivors. It has not moved, and the node has been back, since that time.
	progress []topology.LSN
	since    time.Time
}

func (s *stallWatch) check(w planner.World) error {
	var progress []topology.LSN
	for _, n := range w.Observation.Nodes {
		sub, _ := n.From(s.node)
		progress = append(progress, sub.Progress)
	}
	if slices.Contains(w.Lost(), s.node) || !slices.Equal(progress, s.progress) {
		s.progress = progress
		s.since = w.Now
	}
	if w.Now.Sub(s.since) >= stallLimit && wouldRejoin(w, s.node) {
		return errStalled
	}
	return nil
}

// wouldRejoin reports whether the planner would let the node rejoin if its recovery failed now.
func wouldRejoin(w planner.World, node string) bool {
	w.Notes = planner.Notes{Lost: w.Lost(), Attempts: planner.Attempts{}}
	for _, t := range w.Triggers() {
		t.Kind = planner.Recovery
		w.Notes.Attempts.Failed(t.PlanID(w.Observation.Cluster), false, w.Now)
	}
	return slices.ContainsFunc(planner.Decide(w).Cases, func(c planner.Case) bool {
		return c.Plan.Node == node && c.Plan.Kind == planner.Rejoin && c.Refusal == nil
	})
}
