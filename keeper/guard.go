package keeper

import (
	"healer/planner"
	"healer/topology"
)

// The planner decides which slots of a lost node are dropped. These names forward to it.
type (
	// GuardLimits is planner.GuardLimits.
	GuardLimits = planner.GuardLimits
	// Absence is planner.Absence.
	Absence = planner.Absence
	// Release is a planner.SlotRelease.
	Release planner.SlotRelease
)

// Releases is planner.SlotReleases.
func Releases(l GuardLimits, a Absence, slots []topology.Slot, own func(name string) bool) (out []Release) {
	for _, r := range planner.SlotReleases(l, a, slots, own) {
		out = append(out, Release(r))
	}
	return out
}
