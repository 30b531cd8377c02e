package events

import (
	"maps"
	"slices"

	"healer/internal/rules/runend"
)

// Kind is what happened, as the last two tokens of an event's subject.
type Kind string

// The kinds of events.
const (
	NodeSuspected Kind = "node.suspected"
	NodeRefuted   Kind = "node.refuted"
	NodeFailed    Kind = "node.failed"
	NodeLeft      Kind = "node.left"
	NodeReturned  Kind = "node.returned"
	NodeRejoined  Kind = "node.rejoined"
	NodeDropped   Kind = "node.dropped"
	// NodeMaintenance: an operator has suspended the verdicts about the node, or
	// has ended that.
	NodeMaintenance Kind = "node.maintenance"
	// NodeUnwatched: the node's agent is gone, but its server answers;
	// NodeWatched: the agent is back.
	NodeUnwatched Kind = "node.unwatched"
	NodeWatched   Kind = "node.watched"
	// NodeFlapping: the node fails again and again, and is held down for longer.
	NodeFlapping Kind = "node.flapping"

	AgentRefused Kind = "agent.refused"

	// PrimaryChanged: another node is the one for single-writer clients.
	PrimaryChanged Kind = "primary.changed"

	RecoveryPlanned      Kind = "recovery.planned"
	RecoveryRefused      Kind = "recovery.refused"
	RecoveryStarted      Kind = "recovery.started"
	RecoveryStep         Kind = "recovery.step"
	RecoveryVerified     Kind = "recovery.verified"
	RecoveryIncomplete   Kind = "recovery.incomplete"
	RecoveryFailed       Kind = "recovery.failed"
	RecoveryCancelled    Kind = "recovery.cancelled"
	RecoveryAcknowledged Kind = "recovery.acknowledged"

	// LinkStalled: a link between two live nodes delivers nothing; LinkRestored: it does again.
	LinkStalled  Kind = "link.stalled"
	LinkRestored Kind = "link.restored"

	SlotCreated  Kind = "slot.created"
	SlotAtRisk   Kind = "slot.at_risk"
	SlotReleased Kind = "slot.released"

	// DivergenceFound: a row is not the same on all nodes; DivergenceRepaired: it is again.
	DivergenceFound    Kind = "divergence.found"
	DivergenceRepaired Kind = "divergence.repaired"

	// FindingRaised: an agent has found harm to the data of its node; FindingCleared: some of it is mended.
	FindingRaised  Kind = "finding.raised"
	FindingCleared Kind = "finding.cleared"
	// FindingNoted: the primary's agent has found something that a failover would change or lose.
	FindingNoted Kind = "finding.noted"

	// RepairSaved: an agent has begun to replace rows, and says where it saves them. RepairHeld: a
	// repair waits for approval.
	RepairSaved Kind = "repair.saved"
	RepairHeld  Kind = "repair.held"
	// RepairSuperseded: a readmission has kept only one version of rows that both sides had written.
	RepairSuperseded Kind = "repair.superseded"

	// LinkHealed: a plan for stopped links is done.
	LinkHealed Kind = "link.healed"
	// LinkRelayed: a link is carried through a third node from now on.
	LinkRelayed Kind = "link.relayed"

	// SchemaSynced: the other nodes have got the schema changes of one.
	SchemaSynced Kind = "schema.synced"

	ControlPaused  Kind = "control.paused"
	ControlResumed Kind = "control.resumed"

	// QuorumWaived: an operator lets commits go on without a quorum. QuorumRequired: they wait for one again.
	QuorumWaived   Kind = "quorum.waived"
	QuorumRequired Kind = "quorum.required"

	// JournalEntry: a line of the journal of a run. Only a subscription to this kind,
	// or to ">", gets it.
	JournalEntry Kind = "journal.entry"
)

// Severity grades an event for the person who is woken by it.
type Severity string

// The severities, mildest first.
const (
	Info     Severity = "info"
	Warning  Severity = "warning"
	Critical Severity = "critical"
)

// severities is the table of kinds; a kind that is not in it does not exist.
func severities() map[Kind]Severity {
	return map[Kind]Severity{
		NodeSuspected: Warning, NodeRefuted: Info, NodeFailed: Critical,
		NodeLeft: Info, NodeReturned: Info, NodeRejoined: Info, NodeDropped: Warning,
		AgentRefused: Warning, PrimaryChanged: Info,
		NodeMaintenance: Warning, NodeUnwatched: Warning, NodeWatched: Info, NodeFlapping: Warning,
		RecoveryPlanned: Info, RecoveryRefused: Critical, RecoveryStarted: Info,
		RecoveryStep: Info, RecoveryVerified: Info, RecoveryIncomplete: Warning, RecoveryFailed: Critical,
		RecoveryCancelled: Warning, RecoveryAcknowledged: Info, runend.Kind: Info,
		LinkStalled: Critical, LinkRestored: Info,
		SlotCreated: Info, SlotAtRisk: Warning, SlotReleased: Critical,
		DivergenceFound: Critical, DivergenceRepaired: Info,
		FindingRaised: Critical, FindingCleared: Info, FindingNoted: Info,
		RepairSaved: Info, RepairHeld: Critical, RepairSuperseded: Warning,
		SchemaSynced:  Info,
		ControlPaused: Warning, ControlResumed: Info,
		QuorumWaived: Warning, QuorumRequired: Info,
		JournalEntry: Info, LinkHealed: Info, LinkRelayed: Warning,
	}
}

// Kinds returns all kinds, sorted.
func Kinds() []Kind { return slices.Sorted(maps.Keys(severities())) }

// Severity returns the grade of the kind, and false when the kind is unknown.
func (k Kind) Severity() (Severity, bool) {
	s, ok := severities()[k]
	return s, ok
}
