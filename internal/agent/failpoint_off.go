//go:build !failpoints

package agent

import (
	"healer/executor"
	"healer/planner"
)

// failpoint returns nil in normal builds. Tests that kill an agent at a chosen step use the build tag failpoints.
func failpoint() func(executor.At, planner.Step) error { return nil }
