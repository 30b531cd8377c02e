package planner

import (
	"time"

	"healer/topology"
)

// Trigger is why a plan is made: a node was judged lost, or came back.
type Trigger struct {
	Kind Kind
	// Node is the node that was lost or has returned.
	Node string
	// Incarnation identifies the server instance of Node that was lost. Together with Node, Kind and Leftover
	// it determines the plan's ID.
	Incarnation string
	// Leftover is set if the node is up, but earlier losses have left work to do. It names those losses.
	Leftover string
	// Lost are the nodes that the detector currently considers lost. If a node is unreachable but not lost, the planner waits,
	// because it cannot know what that node has.
	Lost []string
	// Memory is what was read of Node while it was alive; zero if nothing was.
	Memory topology.Memory
	// Unseen is true if no agent has ever read Node, because it was lost before they were installed. Its identity then cannot be
	// recorded when it is fenced, that is, when the subscriptions to it are disabled.
	Unseen bool
	// Silent are nodes that are not judged lost, but could not be read for so long that the others
	// are healed without them.
	Silent []string
	// Next are lost nodes whose own recovery follows this one, and begins by fencing all survivors
	// off from them.
	Next []string
	// Held is set if the node rejoined only a moment ago. It is the time until which its recovery has to wait.
	Held string
	// Sighted has, for each survivor that was fenced off from Node, what was first read from Node after its return. It is empty
	// if no agent remembers one.
	Sighted map[string]Sighting
	// Asked has the options of an operator's command. It is zero for a recovery and a rejoin.
	Asked Request
	// Links are the stopped links, for a trigger of kind Link. Incarnation then says where the first has stopped.
	Links topology.Flows
	// Schema is the work, for a trigger of kind Schema.
	Schema *SchemaWork

	// stuck is set for a rejoin if the node's recovery has failed since its return.
	stuck bool
}

// Sighting is what was first read from a returned node, such as the end of its WAL, while a particular fence was in place. It is
// invalid once that fence is removed, even if a new one replaces it.
type Sighting struct {
	// Mark and Made identify the fence.
	Mark string `json:"mark"`
	Made uint32 `json:"made"`
	// End is the node's flushed LSN.
	End topology.LSN `json:"end"`
	// System is the node's system identifier; 0 if the reading is known to be of the server that the fence names.
	System uint64 `json:"system,omitempty"`
	// SlotGone is set if the survivor's slot on the node was missing at any reading.
	SlotGone bool `json:"slot_gone,omitempty"`
}

// of reports whether the sighting was read from the server with this identity. One without a system identifier fits any server.
func (s Sighting) of(id topology.Identity) bool { return s.System == 0 || s.System == id.SystemID }

// Behind reports whether the returned node was read while this fence was in place.
func (s Sighting) Behind(f topology.Fence) bool { return s.Mark == f.Mark && s.Made == f.Made }

// Mode is how far Healer may act by itself.
type Mode string

// The modes.
const (
	// ModeObserve: plans are shown and never run.
	ModeObserve Mode = "observe"
	// ModeAdvise: a plan runs once an operator has approved it.
	ModeAdvise Mode = "advise"
	// ModeAuto: plans run without an operator.
	ModeAuto Mode = "auto"
)

// Quorum is how many configured nodes must be alive for a recovery.
type Quorum string

// The quorums.
const (
	// QuorumMajority demands more than half of the configured nodes.
	QuorumMajority Quorum = "majority"
	// QuorumHalf accepts half of them. If the mesh is split into equal halves, both may run a
	// recovery without harm.
	QuorumHalf Quorum = "half"
)

// Policy is what the operator allows. The zero Policy allows nothing to run.
type Policy struct {
	// Mode says whether agents only report, wait for approval or act by themselves. Empty means ModeObserve.
	Mode Mode
	// Quorum is QuorumMajority when empty.
	Quorum Quorum
	// Capped says why Mode is more restrictive than configured; empty if it is not.
	Capped string
	// Witnesses are members without a server; WitnessesAlive of them are alive. They count for the
	// quorum.
	Witnesses, WitnessesAlive int
	// Paused stops every plan that has something to do.
	Paused bool
	// Maintenance are the nodes that an operator has put into maintenance.
	Maintenance []string
	// Cancelled stops every recovery and readmission, until an operator acknowledges it.
	Cancelled bool
	// Approved are the ids of the plans that an operator has approved in ModeAdvise.
	Approved []string
	// Rows allows copying rows when the transactions are no longer in any WAL. Otherwise such a recovery is refused.
	Rows bool
	// Readmit lets agents readmit a node that has lost transactions which others have applied, by making all rows equal.
	// Otherwise that is left to an operator.
	Readmit bool
	// Rebuild lets agents fill a member whose database has been empty for RebuildAfter; else that is left to an operator.
	Rebuild      bool
	RebuildAfter time.Duration
	// HealLinks lets agents heal stopped links; else that is left to an operator.
	HealLinks bool
	// OneWriter is set if clients may write only on the primary. What a deposed primary has committed after its term is then not replayed.
	OneWriter bool
	// Only limits a recovery to the part that an operator asked for; zero for all of it.
	Only Part
}

// Part limits a recovery to one source or one target. The subscriptions to the lost node are still disabled on all survivors.
type Part struct {
	// Source is the survivor to read the gap from; empty for any.
	Source string
	// Target is the survivor to heal; empty for every laggard.
	Target string
}
