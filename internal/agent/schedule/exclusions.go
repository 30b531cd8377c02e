package schedule

import (
	"math"
	"time"
)

// Work is a kind of work that may have to wait for other work.
type Work string

// The kinds of work in Exclusions.
const (
	// NodePlan is a recovery, rejoin, readmission or rebuild.
	NodePlan Work = "node plan"
	// ComparisonPlan is a NodePlan whose only remaining steps compare rows.
	ComparisonPlan Work = "comparison plan"
	// Readmission is a NodePlan that readmits a node whose WAL no longer continues from what its subscribers have applied.
	Readmission Work = "readmission"
	// LinkPlan is a plan that gets stopped subscriptions going again.
	LinkPlan Work = "link plan"
	// NewLinkPlan is a LinkPlan that has not yet taken over from the apply worker of any of its subscriptions.
	NewLinkPlan Work = "new link plan"
	// OperatorChoice is an operator's order that says whose rows to keep. It runs as a LinkPlan.
	OperatorChoice Work = "operator's choice"
	// SchemaPlan is a plan that applies one node's schema changes on the others.
	SchemaPlan Work = "schema plan"
	// RelayRound is one round of forwarding a link's transactions through a third node.
	RelayRound Work = "relay round"
	// BackgroundCheck is any check of rows that runs outside a plan: the continuous and the whole-table comparison, the
	// constraint and delivery checks, and the comparison of rows whose transactions Spock has discarded.
	BackgroundCheck Work = "background check"
	// ConstraintCheck is the BackgroundCheck that looks for constraints which replication has violated.
	ConstraintCheck Work = "constraint check"
	// DeliveryReport is the report that a table's changes do not reach a subscriber.
	DeliveryReport Work = "delivery report"
	// TriggerCheck is the check that every table has the triggers which keep its rows in order.
	TriggerCheck Work = "trigger check"
	// Handover is a switchover, or the start of a maintenance of the primary.
	Handover Work = "handover"
	// Shutdown is the shutdown of the primary's agent.
	Shutdown Work = "shutdown"
	// Succession is what a newly elected primary does before it accepts clients.
	Succession Work = "succession"
)

// Obstacle is something in progress that other work may have to wait for.
type Obstacle string

// The obstacles in Exclusions.
const (
	// RunningNodePlan means that this agent is running a NodePlan.
	RunningNodePlan Obstacle = "running node plan"
	// RunningLinkPlan means that this agent is running a LinkPlan for one of the same links.
	RunningLinkPlan Obstacle = "running plan for the same link"
	// RunningSchemaPlan means that this agent is running a SchemaPlan.
	RunningSchemaPlan Obstacle = "running schema plan"
	// NodeOutOfMesh means that a node is lost, fenced (Healer has disabled the subscriptions to it), replaced or not yet checked
	// for lost transactions.
	NodeOutOfMesh Obstacle = "node out of the mesh"
	// UnreachableNode means that a node cannot be read, so that its recovery may be running or about to begin.
	UnreachableNode Obstacle = "unreachable node"
	// NewNodeLoss means that a node has been lost, fenced or barred since the waiting work was planned.
	NewNodeLoss Obstacle = "new loss of a node"
	// PendingComparison means that a plan has still to compare and repair a node's rows.
	PendingComparison Obstacle = "pending comparison"
	// InitialCopy means that a subscription is still copying a table.
	InitialCopy Obstacle = "initial copy"
	// SchemaChange means that some agent runs, or is about to run, a SchemaPlan that affects rows.
	SchemaChange Obstacle = "schema change"
	// SchemaBehind means that a returned node still lacks schema changes that can be applied to it.
	SchemaBehind Obstacle = "returned node lacks schema changes"
	// SchemaAhead means that the outgoing primary has schema changes that have not reached all other nodes.
	SchemaAhead Obstacle = "primary has unreplicated schema changes"
	// OngoingDDL means that a node's schema has changed within the last moments.
	OngoingDDL Obstacle = "ongoing DDL"
	// NodeNotReady means that a node is reachable, but cannot take part in a SchemaPlan yet.
	NodeNotReady Obstacle = "node not ready for a schema plan"
)

// NoLimit is the AtMost of work that waits for as long as the obstacle lasts.
const NoLimit time.Duration = math.MaxInt64

// Exclusion says that one kind of work yields to an obstacle.
type Exclusion struct {
	Work     Work
	YieldsTo Obstacle
	// AtMost limits the wait. After that the work goes ahead, unless Why says that it is given up.
	AtMost time.Duration
	Why    string
}

// Exclusions is the table of what waits for what within one agent. Work does not wait for an obstacle unless a row says
// so. In particular, plans for nodes, links, schemas and relays run side by side, because each may depend on another: a
// recovery may need a stopped link to be healed, and that link may need a schema change.
//
// The table cannot keep different agents, or an agent and a command, apart. That is done on the servers:
//   - Advisory locks admit one running plan at a time: topology.RecoveryLock for recoveries, rejoins (apply.KeepOut) and the
//     resolution of duplicates; topology.RelayLock for relays; and one lock each in workflow/member and workflow/schemachange.
//   - Marks (docs/internals/protocol.md#marks) record fences, bars, pending comparisons and subscriptions that Healer has taken over.
//     The planner reads them, together with operators' pauses and maintenances, when it decides which plans may run.
//   - Package permit refuses every repair of a table whose definition is changing, however long that takes. So the time
//     limits below can cause a needless comparison, but no repair of such a table.
func Exclusions() []Exclusion {
	return []Exclusion{
		{NodePlan, RunningNodePlan, NoLimit, "each run changes the mesh, so the next plan has to be made from a new observation"},
		{LinkPlan, RunningLinkPlan, NoLimit, "both would take over the same subscription"},
		{OperatorChoice, RunningLinkPlan, 2 * time.Minute, "it runs as a link plan; an order that has not had its turn by then expires"},
		{SchemaPlan, RunningSchemaPlan, NoLimit, "each plan changes what the next one has to do"},
		{RelayRound, NewNodeLoss, NoLimit, "the plan for that node comes first, so the round is cancelled"},

		{BackgroundCheck, NodeOutOfMesh, NoLimit, "rows are expected to differ until the node is back in the mesh"},
		{BackgroundCheck, PendingComparison, time.Minute, "the plan is about to repair those rows, but may be waiting for an operator"},
		{ConstraintCheck, InitialCopy, NoLimit, "a table that is being copied still lacks rows"},
		{TriggerCheck, UnreachableNode, 4 * time.Second, "it takes the servers longer than a recovery if they have many tables"},

		{BackgroundCheck, SchemaChange, time.Minute, "new tables still lack rows and new columns their values, which is not worth a report"},
		{DeliveryReport, SchemaChange, time.Minute, "tables are renamed and subscribed to one node at a time"},
		{ComparisonPlan, SchemaChange, time.Minute, "it would fail on tables whose definitions differ"},
		{NewLinkPlan, SchemaChange, time.Minute, "it would fail on tables whose definitions differ, and the schema plan resolves duplicates itself"},
		{Readmission, SchemaBehind, time.Minute, "a barred node gets no schema changes, and without them its rows cannot be compared"},

		{SchemaPlan, OngoingDDL, 5 * time.Second, "a migration has many statements, and a script may be about to run it on every node"},
		{SchemaPlan, NodeNotReady, 15 * time.Second, "links to a node that is left out stay stopped; a planned restart takes ten seconds"},

		{Handover, SchemaAhead, 8 * time.Second, "clients would miss the change on the next primary; after the limit the request is refused"},
		{Shutdown, SchemaAhead, 30 * time.Second, "no agent replicates the changes of a node that has left, and a shutdown cannot be refused"},
		{Succession, SchemaAhead, time.Minute, "clients would miss the change, but one that is stuck must not leave the cluster without a primary"},
	}
}

// MaxWait returns for how long work yields to an obstacle: 0 if it does not, NoLimit if it waits until the obstacle is gone.
// It is the only reader of Exclusions. Work that blocks while it waits uses the result as its timeout.
func MaxWait(work Work, to Obstacle) time.Duration {
	for _, e := range Exclusions() {
		if e.Work == work && e.YieldsTo == to {
			return e.AtMost
		}
	}
	return 0
}

// Yields reports whether work still has to wait for an obstacle after the given time.
func Yields(work Work, to Obstacle, waited time.Duration) bool {
	return max(waited, 0) < MaxWait(work, to) // callers read the clock at different moments, so waited may be negative
}

// Yields is the function Yields for work that asks again and again. The caller says whether the obstacle is present now, and
// the Table measures how long it has been present without a break. All kinds of work share that measurement.
func (t *Table) Yields(work Work, to Obstacle, present bool, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !present {
		delete(t.obstacles, to)
		return false
	}
	if _, known := t.obstacles[to]; !known {
		t.obstacles[to] = now
	}
	return Yields(work, to, now.Sub(t.obstacles[to]))
}

// YieldsToSchemaChange reports whether this kind of work has to wait for a schema change.
func (t *Table) YieldsToSchemaChange(work Work, now time.Time) bool {
	return t.Yields(work, SchemaChange, t.SchemaChanging(), now)
}
