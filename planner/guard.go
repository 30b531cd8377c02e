package planner

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"healer/internal/rules/walbudget"
	"healer/topology"
)

// GuardLimits say when the slots that hold back WAL for a lost node are dropped.
type GuardLimits struct {
	// MaxBytes is how much WAL one slot may retain for a lost node. With 0, only the free space in Disk limits it.
	MaxBytes int64
	// After is how long the node must have been lost.
	After time.Duration
	// Mesh also allows dropping slots that Healer did not create: those of the lost node's own subscriptions.
	Mesh bool
	// Disk determines the limit if MaxBytes is 0.
	Disk Disk
}

// Disk is the file system with the WAL of the agent's own node; zero if it is not watched.
type Disk struct {
	// FreeBytes is the space still available to the server. MaxWALBytes is its max_wal_size.
	FreeBytes, MaxWALBytes int64
}

// limit returns how much WAL a slot may retain; 0 means no limit.
func (l GuardLimits) limit(s topology.Slot) int64 {
	if l.MaxBytes > 0 || l.Disk == (Disk{}) {
		return l.MaxBytes
	}
	return walbudget.Of(l.Disk.FreeBytes, s.RetainedBytes, l.Disk.MaxWALBytes)
}

// Absence describes the nodes that are lost.
type Absence struct {
	// For has how long each lost node has been lost without a break.
	For map[string]time.Duration
	// Majority is true while more than half of the configured nodes and witnesses are
	// alive and can be read: only then may a slot be dropped.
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
	if !a.Majority {
		return nil
	}
	var out []SlotRelease
	for _, s := range slots {
		lost, is := a.For[s.To]
		if limit := l.limit(s); !is || s.Active || limit <= 0 || s.RetainedBytes < limit || lost < l.After {
			continue
		}
		kept := s.Kind == topology.SlotRecovery || s.Kind == topology.SlotSeed
		if !kept && (s.Kind != topology.SlotMesh || (!l.Mesh && !own(s.Name))) {
			continue
		}
		why := fmt.Sprintf("it retains %d MiB of WAL for %s, which has been down for %s", s.RetainedBytes>>20, s.To, lost.Round(time.Second))
		if l.MaxBytes <= 0 {
			why += fmt.Sprintf(", and the disk has %d MiB left", l.Disk.FreeBytes>>20)
		}
		out = append(out, SlotRelease{Slot: s, Why: why})
	}
	slices.SortFunc(out, func(a, b SlotRelease) int { return strings.Compare(a.Slot.Name, b.Slot.Name) })
	return out
}

// toGiveUp returns the slots on the agent's own node that would fill its disk with WAL for a lost node.
func (w World) toGiveUp() []SlotRelease {
	own, _ := w.Observation.Node(w.Self)
	if !own.Reachable || w.Orders.Policy.Mode != ModeAuto {
		return nil
	}
	return SlotReleases(w.Guard, w.absence(), own.Slots, func(name string) bool {
		return slices.ContainsFunc(w.Observation.Names(), func(to string) bool { return name == topology.MeshSlotName(own.Database, w.Self, to) })
	})
}

// nearLimit returns the mesh slots of absent nodes that retain at least half of the limit. The node need not be declared lost:
// without a majority no slot is dropped, and this warning is all that the operator gets.
func (w World) nearLimit() (out []SlotRelease) {
	own, _ := w.Observation.Node(w.Self)
	for _, s := range own.Slots {
		if limit := w.Guard.limit(s); s.Kind == topology.SlotMesh && !s.Active && !w.Alive(s.To) && limit > 0 && s.RetainedBytes >= limit/2 {
			out = append(out, SlotRelease{Slot: s, Why: fmt.Sprintf("it retains %d MiB of WAL for %s, and the limit is %d MiB", s.RetainedBytes>>20, s.To, limit>>20)})
		}
	}
	return out
}

// absence says how long each node has been lost. A node that answers again still counts as lost while the subscriptions to it are
// disabled or it is barred from rejoining. A node in maintenance is expected back, so its slots are dropped only if the disk is
// filling up.
func (w World) absence() Absence {
	out, alive, pol := Absence{For: map[string]time.Duration{}}, 0, w.Orders.Policy
	for _, n := range w.Observation.Nodes {
		since, lost := w.Notes.LostSince[n.Name]
		if !lost && n.Reachable {
			alive++
		}
		switch {
		case w.Guard.MaxBytes > 0 && slices.Contains(pol.Maintenance, n.Name):
		case lost:
			out.For[n.Name] = w.Now.Sub(since)
		case w.State(n.Name) == StateReturning && w.Fenced(n.Name):
			out.For[n.Name] = 0
		}
	}
	out.Majority = 2*(alive+pol.WitnessesAlive) > len(w.Observation.Nodes)+pol.Witnesses
	return out
}
