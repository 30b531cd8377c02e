package missed

import (
	"context"
	"errors"
	"slices"

	"healer/internal/concurrent/parallel"
	"healer/postgres/engine"
	"healer/topology"
)

// A missing row is usually on another link, which may have stopped in turn at a row that this one brings. A copy would
// have amounts that are yet to arrive, and readers would see them twice. So the links first get turns.

// lateLimit is how long they do. An agent's plans wait meanwhile.
const lateLimit = stageLimit / 2

// late reports whether the rows at which a subscription has stopped have arrived by themselves, or may yet do so.
func (s Supplier) late(ctx context.Context, node string, stopped topology.Subscription) bool {
	ctx, cancel := context.WithTimeout(ctx, lateLimit)
	defer cancel()
	others := slices.DeleteFunc(s.Engine.Observe(ctx, node).Subscriptions, func(sub topology.Subscription) bool {
		return sub.Name == stopped.Name || sub.Provider == ""
	})
	for passed := false; ; {
		turns := make([]turn, len(others))
		_ = parallel.Each(others, func(i int, sub topology.Subscription) error { // a turn has no error
			turns[i] = s.takeTurn(ctx, node, sub)
			return nil
		})
		own := s.takeTurn(ctx, node, stopped)
		if !own.halted {
			return true
		}
		passed = passed || own.moved
		if !own.moved && !slices.Contains(turns, turn{moved: true, halted: true}) {
			return passed
		}
	}
}

// turn says whether a subscription has applied anything, and whether it has then stopped at an error.
type turn struct{ moved, halted bool }

// takeTurn enables a subscription that has failed, and waits until it has caught up or fails again.
func (s Supplier) takeTurn(ctx context.Context, node string, sub topology.Subscription) turn {
	before, err := s.Engine.Progress(ctx, node, sub.Origin, false)
	if err == nil {
		_, err = s.Engine.Resume(ctx, node, sub.Name)
	}
	if err == nil {
		err = s.Engine.Barrier(ctx, []engine.Pair{{From: sub.Provider, To: node}})
	}
	halted, is := errors.AsType[*engine.Halted](err)
	return turn{halted: is, moved: is && halted.At > before}
}
