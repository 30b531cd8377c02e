package planner

import (
	"slices"

	"healer/events"
	"healer/topology"
)

// Kind is what a plan is for.
type Kind string

// The kinds of plans.
const (
	// Recovery makes the survivors equal after the loss of a node.
	Recovery Kind = "recovery"
	// Rejoin lets a node that has returned intact replicate again.
	Rejoin Kind = "rejoin"
	// Readmit brings back a node whose history has diverged, by reconciling its rows with those of the other nodes.
	Readmit Kind = "readmit"
	// Rebuild refills a node with a copy from a survivor, and lets it replicate again.
	Rebuild Kind = "rebuild"
	// Add fills a new server from a node, and links it with all nodes.
	Add Kind = "add"
	// Drop removes a lost node from the survivors for good.
	Drop Kind = "drop"
	// Link heals stopped links between running nodes. The plan's Node is the subscriber of the first link.
	Link Kind = "link"
)

// StepKind says what a step does.
type StepKind string

// The kinds of steps, in the order in which a plan uses them.
const (
	// Fence: drain and disable Node's subscription to the lost node, and record that on its server in a mark.
	StepFence StepKind = "fence"
	// Observe: read the mesh again, now that progress no longer changes, and plan the remaining steps from that.
	StepObserve StepKind = "observe"
	// Clone: record the gap on Target's server (the gap mark) and copy the recovery slot of Node.
	StepClone StepKind = "clone"
	// Advance: move the clone to the newest LSN known to lie before the gap.
	StepAdvance StepKind = "advance"
	// Subscribe: stream the clone and apply the gap on Target.
	StepSubscribe StepKind = "subscribe"
	// Rows: record the gap on Target, compare whole tables with Node and the other survivors, and repair the differences. It is
	// used when the transactions are no longer in any WAL.
	StepRows StepKind = "rows"
	// Verify: compare every row that the gaps touched on every survivor.
	StepVerify StepKind = "verify"
	// Release: drop Target's clone and gap mark.
	StepRelease StepKind = "release"

	// Check: the returned node has the expected identity, history and slots.
	StepCheck StepKind = "check"
	// Unfence: enable Node's subscription to the returned node and remove the mark.
	StepUnfence StepKind = "unfence"
	// Drain: wait until Node and the returned node have each applied what the
	// other had committed.
	StepDrain StepKind = "drain"
	// Compare: compare all tables with Node and repair the differences. Node may have changed rows of gaps that
	// were replayed while it was down.
	StepCompare StepKind = "compare"
)

// Additional kinds of steps, for a readmission, a rebuild or a drop. These plans also use check, fence, unfence, compare,
// verify, drain and release; Step.Then says what each means in that plan.
const (
	// Bar: record on all survivors that Node must not rejoin automatically.
	StepBar StepKind = "bar"
	// Stop: disable Node's own subscriptions.
	StepStop StepKind = "stop"
	// Reserve and Sequences: advance Node's sequences past the values in use, before and after the rows are made equal.
	StepReserve   StepKind = "reserve"
	StepSequences StepKind = "sequences"
	// Survey: find the differences, and whether an operator has to choose between rows. It writes nothing.
	StepSurvey StepKind = "survey"
	// Join subscribes Node to the survivors. Back subscribes the survivors to Node.
	StepJoin StepKind = "join"
	StepBack StepKind = "back"

	// Clear: empty Node's tables, and drop the slots between it and the survivors.
	StepClear StepKind = "clear"
	// Schema: create the source's tables on Node.
	StepSchema StepKind = "schema"
	// Slots: make a slot for Node on each survivor but the source.
	StepSlots StepKind = "slots"
	// Copy: copy a snapshot of the source, and start Node's subscriptions where the snapshot ends.
	StepCopy StepKind = "copy"
	// CatchUp: wait until Node has applied what the survivors had committed.
	StepCatchUp StepKind = "catch_up"
	// Protect: make the recovery slots between a new Node and the others.
	StepProtect StepKind = "protect"

	// Remove: drop what Node keeps for the dropped node.
	StepRemove StepKind = "remove"
)

// Step is one action of a plan, as data; package executor runs it.
type Step struct {
	// ID is the same for the same step of the same plan, whichever agent makes it.
	ID   string   `json:"id"`
	Kind StepKind `json:"kind"`
	// Node is the server that the step acts on. In the steps that replay a gap, it is the source.
	Node string `json:"node"`
	// Target is the laggard in the steps that replay a gap, and the provider in the unfence step of a rebuild.
	// Otherwise it is empty.
	Target string `json:"target,omitempty"`
	// After lists the steps that must be done before this one.
	After []string `json:"after,omitempty"`
	// Before and Then are the precondition and the postcondition as text.
	Before string `json:"before"`
	Then   string `json:"then"`
}

// Lane describes how one laggard gets its gap: from which source, through which slot, and which range of LSNs. The gaps of
// different laggards are replayed in parallel.
type Lane struct {
	Target string `json:"target"`
	Source string `json:"source"`
	// Rows is true if rows are copied instead of replaying transactions. No slot is used then.
	Rows bool `json:"rows,omitempty"`
	// Slot is the recovery slot on Source that is cloned; Clone is the copy.
	Slot  string `json:"slot"`
	Clone string `json:"clone"`
	// From is the laggard's progress when the gap was first seen, To the
	// watermark: the gap is (From, To] in the lost node's LSNs.
	From topology.LSN `json:"from"`
	To   topology.LSN `json:"to"`
}

// Plan is what will be done, in order. Only the Observe step can change the rest of it.
type Plan struct {
	// ID is the recovery's id: the same for every agent and every attempt.
	ID      string `json:"id"`
	Kind    Kind   `json:"kind"`
	Cluster string `json:"cluster"`
	// Node is the lost or returned node. Incarnation identifies the server instance that was lost.
	Node        string `json:"node"`
	Incarnation string `json:"incarnation"`
	// Survivors are the nodes that take part, sorted.
	Survivors []string `json:"survivors"`
	// Readers are, for a rejoin, all nodes that read from Node once the plan is done, sorted.
	Readers []string `json:"readers,omitempty"`
	// Because says why a recovery or readmission is planned for a node that is up; empty if the node is lost.
	Because string `json:"because,omitempty"`
	// Fenced is true when every survivor was fenced off already, so that Watermark, Source and
	// Lanes are final and not an estimate.
	Fenced    bool         `json:"fenced"`
	Watermark topology.LSN `json:"watermark"`
	Source    string       `json:"source,omitempty"`
	Lanes     []Lane       `json:"lanes"`
	// LeftOut lists, with reasons, the nodes that are not lost but that a recovery does not heal and compare. It includes those
	// in Absent, Left and Uncompared.
	LeftOut []events.LeftOut `json:"left_out,omitempty"`
	// Absent are nodes that are not lost and could not be read: they are
	// healed once they can be.
	Absent []string `json:"absent,omitempty"`
	// Left are laggards that an operator did not ask to heal.
	Left []string `json:"left,omitempty"`
	// Uncompared are the survivors whose gap marks are released without a comparison, because no
	// node is left to compare with.
	Uncompared []Uncompared `json:"uncompared,omitempty"`
	// Unsettled are other lost nodes that are not fenced yet and may in fact be up. No survivor waits for their commits, so the
	// gap marks stay, and the rows are compared again once those nodes are fenced or turn out to be up.
	Unsettled []string `json:"unsettled,omitempty"`
	// Unsent is, for a recovery, the part of the lost node's WAL that no survivor has.
	topology.Unsent
	Steps []Step `json:"steps"`
	// Foreseen is set while Fenced is false, if the gap looks impossible to replay. The survivors are fenced off anyway,
	// because the gap may close in the meantime, and the node has to be checked when it returns.
	Foreseen *Refusal `json:"foreseen,omitempty"`

	// Links are those that a plan of kind Link heals. All have the same kind of cause.
	Links topology.Flows `json:"links,omitempty"`
	// Relays are the links in one round of a Relay plan. Survivors are then the nodes on which the round compares rows.
	Relays []RelayedLink `json:"-"`

	// Resumed is true for a rebuild whose rows an earlier run has copied.
	Resumed bool `json:"resumed,omitempty"`
	// Removes is what a drop or a rebuild removes from the survivors. Idle are unused slots that it leaves in place, because
	// nothing proves that they belonged to the node.
	Removes []Object `json:"-"`
	Idle    []Object `json:"-"`
	// Unverified says, for a forced drop, why the node's recovery is incomplete. Forfeits is what survivors will then lack
	// permanently; the caller computes it from their WAL.
	Unverified string        `json:"unverified,omitempty"`
	Forfeits   []events.Lost `json:"forfeits,omitempty"`
}

// Uncompared is a survivor whose gap mark is released without a comparison of its rows.
type Uncompared struct {
	Node string `json:"node"`
	// Why says what is unknown, Remedy how to find out.
	Why    string `json:"why"`
	Remedy string `json:"remedy"`
}

// Servers lists the nodes on which the plan works.
func (p Plan) Servers() []string {
	if p.Kind == Recovery {
		return p.Survivors
	}
	return append(slices.Clip(p.Survivors), p.Node)
}

// Empty reports whether the plan has nothing to do.
func (p Plan) Empty() bool { return len(p.Steps) == 0 }

// Reason is the stable code of a refusal.
type Reason string

// Refusal is the planner's reason not to act. It is published as an event.
type Refusal struct {
	Reason Reason `json:"reason"`
	// Node is the node that causes it; empty if none does.
	Node string `json:"node,omitempty"`
	// Why explains it to an operator.
	Why string `json:"why"`
	// Remedy is what to do, as a command where there is one.
	Remedy string `json:"remedy"`
	// Wait is true when the cause may go away by itself, so that planning again makes sense.
	Wait bool `json:"wait"`
}

// Error makes a refusal usable as an error.
func (r *Refusal) Error() string { return string(r.Reason) + ": " + r.Why }
