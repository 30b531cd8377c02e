package keeper

import (
	"healer/planner"
	"healer/topology"
)

// The planner decides which slots of a lost node are dropped. These names forward to it.
type (
	// GuardLimits say when the slots that retain WAL for a lost node are dropped.
	GuardLimits = planner.GuardLimits
	// Absence describes the nodes that are lost.
	Absence = planner.Absence
	// Release is a slot to be dropped.
	Release planner.SlotRelease
)

// Releases picks from a node's slots those to drop because they retain WAL for a lost node; see planner.SlotReleases.
func Releases(l GuardLimits, a Absence, slots []topology.Slot, own func(name string) bool) (out []Release) {
	for _, r := range planner.SlotReleases(l, a, slots, own) {
		out = append(out, Release(r))
	}
	return out
}
