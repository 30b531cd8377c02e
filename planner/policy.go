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
	// Incarnation names the life of Node in which it was lost. With Node, Kind and Leftover it
	// decides the plan's id.
	Incarnation string
	// Leftover is set when the node is alive in Incarnation, and an earlier loss has left something
	// to do: it names the losses.
	Leftover string
	// Lost are the nodes that the detector judges lost now. For a node that is neither lost nor
	// reachable the planner waits: silence is not evidence.
	Lost []string
	// Memory is what was read of Node while it was alive; zero if nothing was.
	Memory topology.Memory
	// Unseen is true when no agent has ever read Node: it was lost before they were installed, so
	// no fence can name its server.
	Unseen bool
	// Silent are nodes that are not judged lost, but could not be read for so long that the others
	// are healed without them.
	Silent []string
	// Next are lost nodes whose own recovery follows this one, and begins by fencing all survivors
	// off from them.
	Next []string
	// Held is until when a recovery has to wait because the node came back only a moment ago; else
	// empty.
	Held string
	// Sighted has, by survivor, what was first read of Node after its return, while that survivor
	// was fenced off from it. Empty where no agent remembers.
	Sighted map[string]Sighting
	// Asked is zero for a recovery and a rejoin.
	Asked Request
	// Links are the stopped links, for a trigger of kind Link. Incarnation then says where the first has stopped.
	Links topology.Flows
	// Schema is the work, for a trigger of kind Schema.
	Schema *SchemaWork
}

// Sighting is how a returned node was first read while one fence was in place. It is void once that
// fence is lifted, even if there is a new one.
type Sighting struct {
	// Mark and Made identify the fence.
	Mark string `json:"mark"`
	Made uint32 `json:"made"`
	// End is the node's flushed LSN.
	End topology.LSN `json:"end"`
	// System is the node's system identifier; 0 where only the server that the fence names was
	// read.
	System uint64 `json:"system,omitempty"`
	// SlotGone is set once the slot for the survivor was not there.
	SlotGone bool `json:"slot_gone,omitempty"`
}

// of reports whether the reading is of that server.
func (s Sighting) of(id topology.Identity) bool { return s.System == 0 || s.System == id.SystemID }

// Behind reports whether the reading was made while this fence was in place.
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
	// Mode is ModeObserve when empty.
	Mode Mode
	// Quorum is QuorumMajority when empty.
	Quorum Quorum
	// Capped is why Mode is less than the operator asked for; else empty.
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
	// Rows allows rows to be carried where no log has the transactions; else that is refused.
	Rows bool
	// Readmit allows a node that lacks transactions which others have of it to be taken back by making
	// all rows equal; else that is left to an operator.
	Readmit bool
	// Rebuild lets agents fill a member whose database has been empty for RebuildAfter; else that is left to an operator.
	Rebuild      bool
	RebuildAfter time.Duration
	// HealLinks lets agents heal stopped links; else that is left to an operator.
	HealLinks bool
	// Only limits a recovery to the part that an operator asked for; zero for all of it.
	Only Part
}

// Part limits a recovery. All survivors are fenced off all the same.
type Part struct {
	// Source is the survivor to carry from; empty for any.
	Source string
	// Target is the survivor to heal; empty for every laggard.
	Target string
}
