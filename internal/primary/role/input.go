package role

import (
	"cmp"
	"slices"
	"time"

	"healer/internal/primary/election"
	"healer/planner"
	"healer/topology"
)

// Input is everything on which a Step depends.
type Input struct {
	Now    time.Time
	Policy Policy
	View   election.View
	// VoteUnsaved is set while the agent cannot save its vote.
	VoteUnsaved bool
	// World has the latest observation of the mesh, and the operators' orders. ReadAt is when that observation began.
	World  planner.World
	ReadAt time.Time
	Probes Probes
	// Balancers is what the health checks of load balancers show.
	Balancers Balancers
	// SchemaStopsLinks is set if a subscription to this node has stopped at a change that may need a migration.
	SchemaStopsLinks bool
	// MissTables are the nodes with a subscription that drops the changes of some published table.
	MissTables []string
	// Busy are the nodes that commit faster than the own node can flush each commit.
	Busy []string
	// Unrecorded are the nodes that fail to record their schema changes.
	Unrecorded []string
	// Stopping is set once the agent has been told to stop.
	Stopping bool
	// Requests and Results are those that have arrived since the last Step.
	Requests []Request
	Results  []Result
}

// Policy is the part of the configuration that concerns the role.
type Policy struct {
	// OneWriter is writers: primary, and Quorum is commit: quorum.
	OneWriter, Quorum bool
	// Receivers is set if agents may confirm commits. That takes recorded schema changes: only then can a
	// node apply a store without the node that has sent it.
	Receivers bool
	// EndsSessions allows the agent to end the sessions of clients on a former primary.
	EndsSessions bool
	// Witness is set if the agent has no server, and Preferred if its node is in primary.prefer.
	Witness, Preferred bool
	// Members counts the nodes and witnesses.
	Members      int
	Lease, Drain time.Duration
	// TakeoverSchemaWait and HandoverSchemaWait limit the waits for a schema change to reach the other nodes.
	TakeoverSchemaWait, HandoverSchemaWait time.Duration
}

// Probes is what the failure detector knows. The fields are the results of the methods of primary.Sight.
type Probes struct {
	Server     topology.Identity
	Unwell     string
	Absent     bool
	Unanswered []string
}

// Balancers has the results of the methods of primary.Balancers.
type Balancers struct{ Any, Follow, Elsewhere, Misled bool }

// Request is an operator's request for a switchover. It gets exactly one Reply.
type Request struct {
	ID uint64
	// To is the node that is to be the primary; empty for any other node.
	To            string
	Force, DryRun bool
}

// Reply is the outcome of a Request. Err is a *topology.Fault if it was refused; the other fields are those of api.Switched.
type Reply struct {
	ID                uint64
	From, To, MayLose string
	Paused            time.Duration
	Err               error
}

// Answer is the state of the role after a Step.
type Answer struct {
	// Fit is set if the node may be elected, or keep the role.
	Fit bool
	// NotWritable is why /writable and /primary fail. Lacks is why only /writable does: the node may not show what clients
	// have written on other nodes.
	NotWritable, Lacks string
	// Relies are the writers whose failure would make Lacks out of date.
	Relies []string
	// Serves is the election win (election.View.Win) for which all conditions to serve hold; 0 if there is none.
	Serves uint64
	// Why and Remedy explain that there is no primary. VacantSince is since when clients have had none, or else zero.
	Why, Remedy string
	VacantSince time.Time
	// Findings are problems of the agent's own server.
	Findings []topology.Finding
	Replies  []Reply
	// Left is set when an agent that is Stopping has nothing left to do.
	Left bool
	// Wake is when Step must be called again, even if no input has changed.
	Wake time.Time
}

// WhyNotWritable returns why /writable fails; empty if it succeeds. Clients may learn of a failure before the next Step,
// so failed must be the nodes that have failed by this moment.
func (a Answer) WhyNotWritable(failed []string) string {
	for _, node := range failed {
		if slices.Contains(a.Relies, node) {
			return cmp.Or(a.NotWritable, node+" has just failed, and may have acknowledged commits that have not arrived")
		}
	}
	return cmp.Or(a.NotWritable, a.Lacks)
}

// NotPrimary returns why /primary fails on the node; empty if it succeeds. The lease may have ended since the Step, so v must be
// the election's view at this moment.
func (a Answer) NotPrimary(node string, v election.View) string {
	switch {
	case a.NotWritable != "":
		return node + " is not writable: " + a.NotWritable
	case v.Stage == election.Serving && v.Node != node:
		return "the primary is " + v.Node
	case v.Stage != election.Serving || v.Win != a.Serves:
		return "there is no primary: " + a.Why
	}
	return ""
}
