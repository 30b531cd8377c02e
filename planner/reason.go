package planner

import (
	"fmt"
	"slices"

	"healer/topology"
)

// The reasons for refusals. Refusal.Wait says whether the cause may go away by itself. The same reason can be temporary before
// the survivors' subscriptions to the lost node are disabled, and final afterwards.
const (
	// The trigger.
	KindUnknown Reason = "kind_unknown"
	NodeUnknown Reason = "node_unknown"
	NodeAlive   Reason = "node_alive"
	NodeLost    Reason = "node_lost"

	// The timing.
	RecoveryRunning   Reason = "recovery_running"
	RecentlyRecovered Reason = "recently_recovered"
	NeverSeen         Reason = "never_seen"

	// The nodes that are left.
	NoSurvivors     Reason = "no_survivors"
	SoleSurvivor    Reason = "sole_survivor"
	NoMajority      Reason = "no_majority"
	NodeUnreachable Reason = "node_unreachable"
	NodeNotReady    Reason = "node_not_ready"
	VersionUnfit    Reason = "version_unfit"

	// What a survivor reads from the lost node.
	ProviderUnknown      Reason = "provider_unknown"
	ManySubscriptions    Reason = "many_subscriptions"
	SubscriptionDisabled Reason = "subscription_disabled"
	ProgressUnknown      Reason = "progress_unknown"

	// About the source or target that an operator asked for.
	NotASurvivor Reason = "not_a_survivor"
	SourceBehind Reason = "source_behind"

	// The slots that have the gap.
	SlotMissing Reason = "slot_missing"
	SlotLost    Reason = "slot_lost"
	SlotYounger Reason = "slot_younger"

	// How the gap is decoded and applied.
	TableLocked        Reason = "table_locked"
	ApplyFails         Reason = "apply_fails"
	PublicationMissing Reason = "publication_missing"
	PublicationYounger Reason = "publication_younger"
	SchemaMismatch     Reason = "schema_mismatch"

	// The node that came back.
	IdentityUnknown    Reason = "identity_unknown"
	IdentityChanged    Reason = "identity_changed"
	TimelineForked     Reason = "timeline_forked"
	BehindWatermark    Reason = "behind_watermark"
	InRecovery         Reason = "in_recovery"
	RejoinSlotMissing  Reason = "rejoin_slot_missing"
	RejoinSlotLost     Reason = "rejoin_slot_lost"
	SlotRecreated      Reason = "slot_recreated"
	RecoveryUnfinished Reason = "recovery_unfinished"
	ComparisonWaits    Reason = "comparison_waits"
	RebuildUnfinished  Reason = topology.BarRebuild
	ReadmitUnfinished  Reason = topology.BarReadmit

	// A readmission, a rebuild or a drop.
	NotVerified  Reason = "not_verified"
	NotNew       Reason = "not_new"
	NoSource     Reason = "no_source"
	SlotUnknown  Reason = "slot_unknown"
	ChoiceNeeded Reason = "choice_needed"
	FoundEmpty   Reason = "found_empty"

	// A link without a route or a slot.
	NoRelay Reason = "no_relay"

	// The policy.
	ModeObserves Reason = "mode_observe"
	ModeAdvises  Reason = "mode_advise"
	IsPaused     Reason = "paused"
	WasCancelled Reason = "cancelled"
	Maintained   Reason = "in_maintenance"
)

// Parted reports whether the node is the same server, but replication cannot simply resume from what the others have applied
// from it. A readmission can then reconcile the rows.
func (r *Refusal) Parted() bool {
	return r != nil && slices.Contains([]Reason{TimelineForked, BehindWatermark, RejoinSlotMissing, RejoinSlotLost, SlotRecreated, ReadmitUnfinished}, r.Reason)
}

// refuse returns a Refusal that concerns the node. Its explanation is formatted from why and args, as by fmt.Sprintf.
func refuse(r Reason, node, remedy, why string, args ...any) *Refusal {
	return &Refusal{Reason: r, Node: node, Why: fmt.Sprintf(why, args...), Remedy: remedy}
}

// wait sets whether the cause may go away by itself.
func (r *Refusal) wait(w bool) *Refusal {
	r.Wait = w
	return r
}
