package reconcile

import (
	"context"
	"time"

	"healer/planner"
)

// releaseLimit is the timeout for removing the slots and marks (Healer's records on the servers) of a cancelled
// recovery. Another process's session may be holding them.
const releaseLimit = 10 * time.Second

// release removes the slots and marks that a cancelled recovery has left behind. A removal can fail, for example
// because a session of the cancelled run still uses the slot. The loop's next pass then tries again.
func (s *Scheduler) release(ctx context.Context, c planner.Case) (done bool) {
	ctx, cancel := context.WithTimeout(ctx, releaseLimit)
	defer cancel()
	for _, l := range c.Release {
		var err error
		what := "slot " + l.Clone
		if l.Clone != "" {
			err = s.Engine.DropSlot(ctx, l.Node, l.Clone)
		} else {
			what = "record of the unfinished recovery of " + c.Trigger.Node
			err = s.unmarkGap(ctx, c.Trigger.Node, l)
		}
		switch {
		case err == nil:
			done = true
			s.Log.Info("removed an object that a cancelled recovery left behind", "on", l.Node, "what", what)
		case ctx.Err() == nil:
			s.Log.Warn("cannot remove an object that a cancelled recovery left behind; will retry",
				"on", l.Node, "what", what, "error", err)
		}
	}
	return done
}

// unmarkGap removes the gap mark of a cancelled recovery. Rows that were replayed are compared after the rejoin.
func (s *Scheduler) unmarkGap(ctx context.Context, origin string, l planner.Leftover) error {
	if l.Carried != 0 {
		if err := s.Engine.Owe(ctx, l.Node, origin, origin); err != nil {
			return err
		}
	}
	return s.Engine.UnmarkGap(ctx, l.Node, origin, l.To)
}
