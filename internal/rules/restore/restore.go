// Package restore defines the marks of an unfinished `healer node restore`, which makes one restored server the source of all
// others. It is pure.
//
// Every node is barred as for a rebuild, so none serves clients. The restored node has a second bar, whose reason is the Stage.
package restore

import (
	"slices"

	"healer/internal/rules/partial"
	"healer/topology"
)

// Code is the reason for which other plans are refused meanwhile.
const Code = "restore_unfinished"

// Stage says how far a restore has come.
type Stage string

// The stages, in their order.
const (
	// Begun: the nodes are closed to clients, and have all their rows. The restore can still be taken back.
	Begun Stage = "restore_begun"
	// Saved: the other nodes' rows are saved, and may be gone from the servers.
	Saved Stage = "restore_saved"
	// Filled: all nodes are equal and linked, and some may have clients again.
	Filled Stage = "restore_filled"
)

func (s Stage) rank() int { return slices.Index([]Stage{Begun, Saved, Filled}, s) }

// Reached reports whether s is that stage or a later one.
func (s Stage) Reached(other Stage) bool { return s.rank() >= other.rank() }

// StageOf returns the stage that a bar records; false for any other bar.
func StageOf(b topology.Bar) (Stage, bool) { return Stage(b.Reason), Stage(b.Reason).rank() >= 0 }

// State is an unfinished restore. Its zero value means that there is none.
type State struct {
	// Node is the restored node, and Server its server when the stage was recorded.
	Node   string
	Server topology.Identity
	Stage  Stage
}

// Of returns the furthest stage that any server records. The marks of a server in recovery are those of its backup.
func Of(obs topology.Observation) (s State) {
	for _, n := range obs.Nodes {
		if n.InRecovery {
			continue
		}
		for _, b := range n.Bars {
			if stage, is := StageOf(b); is && !s.Stage.Reached(stage) {
				s = State{Node: b.Node, Server: b.Identity, Stage: stage}
			}
		}
	}
	return s
}

// Unfinished reports whether there is such a restore.
func (s State) Unfinished() bool { return s.Node != "" }

// Among returns the mesh that the restored node and the given ones form, as if there were no other node and no restore. The plan
// of a rebuild can then fill the nodes one by one.
func Among(obs topology.Observation, nodes []string) topology.Observation {
	part := partial.Among(obs, nodes)
	for i := range part.Nodes {
		n := &part.Nodes[i]
		n.Bars, n.Gaps, n.Owed = nil, nil, nil
	}
	return part
}
