package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/topology"
)

// GuardLimits say when the slots that hold back WAL for a lost node are dropped.
type GuardLimits struct {
	// MaxBytes is the WAL that one slot may hold back for a lost node; 0 is
	// without limit.
	MaxBytes int64
	// After is how long the node must have been lost.
	After time.Duration
	// Mesh allows slots that are not Healer's own: those that the lost node's
	// subscriptions read from.
	Mesh bool
}

// Absence describes the nodes that are lost.
type Absence struct {
	// For has how long each lost node has been lost without a break.
	For map[string]time.Duration
	// Majority is true while more than half of the configured nodes are alive
	// and can be read: only then may a slot be dropped.
	Majority bool
}

// SlotRelease is a slot to be dropped.
type SlotRelease struct {
	Slot topology.Slot
	Why  string
}

// SlotReleases picks from a node's slots those to be dropped, in the order of their
// names.
//
// Invariants: none without the majority; none that is in use or for a node that
// is not lost; none that is not Healer's own unless l.Mesh allows it. own reports
// whether a name is one of Healer's.
func SlotReleases(l GuardLimits, a Absence, slots []topology.Slot, own func(name string) bool) []SlotRelease {
	if l.MaxBytes <= 0 || !a.Majority {
		return nil
	}
	var out []SlotRelease
	for _, s := range slots {
		lost, is := a.For[s.To]
		if !is || s.Active || s.RetainedBytes < l.MaxBytes || lost < l.After {
			continue
		}
		kept := s.Kind == topology.SlotRecovery || s.Kind == topology.SlotSeed
		if !kept && (s.Kind != topology.SlotMesh || (!l.Mesh && !own(s.Name))) {
			continue
		}
		out = append(out, SlotRelease{Slot: s, Why: fmt.Sprintf("it holds back %d MiB of WAL for %s, which has been lost for %s",
			s.RetainedBytes>>20, s.To, lost.Round(time.Second))})
	}
	slices.SortFunc(out, func(a, b SlotRelease) int { return strings.Compare(a.Slot.Name, b.Slot.Name) })
	return out
}

// toGiveUp are the slots of the agent's own node that would fill its disk for a lost node.
func (w World) toGiveUp() []SlotRelease {
	own, _ := w.Observation.Node(w.Self)
	if !own.Reachable || w.Orders.Policy.Mode != ModeAuto {
		return nil
	}
	return SlotReleases(w.Guard, w.absence(), own.Slots, func(name string) bool {
		return slices.ContainsFunc(w.Observation.Names(), func(to string) bool { return name == topology.MeshSlotName(own.Database, w.Self, to) })
	})
}

// absence leaves out the nodes in maintenance: they are expected back.
func (w World) absence() Absence {
	out, alive := Absence{For: map[string]time.Duration{}}, 0
	for _, n := range w.Observation.Nodes {
		switch since, lost := w.Notes.LostSince[n.Name]; {
		case lost && !slices.Contains(w.Orders.Policy.Maintenance, n.Name):
			out.For[n.Name] = w.Now.Sub(since)
		case !lost && n.Reachable:
			alive++
		}
	}
	out.Majority = 2*alive > len(w.Observation.Nodes)
	return out
}
