package workflow

import (
	"time"

	"healer/config"
	"healer/internal/workflow/relay"
	"healer/planner"
)

// deadlines returns the configured time limit for each kind of step.
func deadlines(r config.Recovery) map[planner.StepKind]time.Duration {
	short := r.StepTimeout
	return map[planner.StepKind]time.Duration{
		planner.StepFence: short + r.DrainTimeout, planner.StepObserve: short, planner.StepClone: short, planner.StepSettle: r.SubscribeTimeout,
		planner.StepAdvance: r.SubscribeTimeout, planner.StepSubscribe: r.SubscribeTimeout,
		planner.StepRows:   r.SubscribeTimeout,
		planner.StepVerify: r.VerifyTimeout, planner.StepRelease: short,
		planner.StepCompare: r.SubscribeTimeout,
		planner.StepSlots:   short, planner.StepConfirm: r.SubscribeTimeout, planner.StepHandOver: short + relay.HandOverLimit,
		planner.StepRemove: short,
		planner.StepCheck:  short, planner.StepUnfence: short, planner.StepDrain: r.SubscribeTimeout,
	}
}
