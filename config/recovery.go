package config

import "time"

// Conflicts says how concurrent writes of one row are resolved: one of a lost
// node, and one of a survivor.
type Conflicts string

// The policies; docs/operating/conflicts.md says what each means for every kind of conflict.
const (
	// LastUpdateWins keeps the write with the later commit timestamp, and on a
	// tie that of the node with the greater name.
	LastUpdateWins Conflicts = "last_update_wins"
	// ApplyRemote prefers the lost node's writes.
	ApplyRemote Conflicts = "apply_remote"
	// KeepLocal prefers the survivors' writes.
	KeepLocal Conflicts = "keep_local"
	// StopAtConflict resolves nothing: the recovery fails and names the rows.
	StopAtConflict Conflicts = "stop"
)

// Fallback says what to do about a gap whose transactions are in no WAL any more.
type Fallback string

// The fallbacks.
const (
	// RefuseGap refuses the recovery and names what an operator can do.
	RefuseGap Fallback = "refuse"
	// CarryRows makes the laggard's rows equal to the source's.
	CarryRows Fallback = "rows"
)

// DDL says what to do about replicated DDL in a gap.
type DDL string

// The policies for DDL.
const (
	// StopAtDDL stops the recovery there and names the statement.
	StopAtDDL DDL = "stop"
	// ApplyDDL runs what changes a definition and loses nothing, and stops at the rest.
	ApplyDDL DDL = "apply"
	// ReplayDDL runs every statement, as the engine's apply worker would have.
	ReplayDDL DDL = "replay"
)

// Readmit says who takes back a node that lacks transactions which others have of it.
type Readmit string

// The ways.
const (
	// ReadmitByHand leaves it to operators: healer node readmit.
	ReadmitByHand Readmit = "manual"
	// ReadmitByAgents makes its rows and the others' equal without an operator.
	ReadmitByAgents Readmit = "auto"
)

// Recovery bounds what a recovery may take.
type Recovery struct {
	// Conflicts says how conflicts are resolved; default last_update_wins.
	Conflicts Conflicts
	// Fallback says what to do about a gap that no slot covers; default refuse.
	Fallback Fallback
	// DDL says what to do about replicated DDL in a gap; default stop.
	DDL DDL
	// Readmit says who takes back a promoted standby or a restored server; default manual.
	Readmit Readmit
	// Rebuild says who fills a member whose database is empty; default manual. Agents wait for RebuildAfter first; default 30s.
	Rebuild      Readmit
	RebuildAfter time.Duration
	// DrainTimeout bounds the wait for an apply worker to finish what it has
	// received before its subscription is disabled; default 10s.
	DrainTimeout time.Duration
	// StepTimeout bounds a step that neither carries nor compares data, over
	// all of its attempts; default 2m. It ends what hangs: a node that dies is
	// noticed by the detector.
	StepTimeout time.Duration
	// SubscribeTimeout bounds carrying a gap across, over all attempts;
	// default 2h. What was carried stays, and the next run goes on from there.
	SubscribeTimeout time.Duration
	// VerifyTimeout bounds comparing the survivors, over all attempts; default 1h.
	VerifyTimeout time.Duration
	// HoldDown delays the recovery of a node that was taken back and is lost
	// again, so that one that flaps does not keep the others busy; default 0s.
	HoldDown time.Duration
}

// Keeper tunes the loop that makes recovery slots and moves them forward.
type Keeper struct {
	// Interval is the time between two ticks; default 200ms.
	Interval time.Duration
}

// Slots guards the WAL that slots hold back.
type Slots struct {
	// WarnBytes is the retained WAL of one slot from which it is reported as
	// at risk, in bytes; default 1GiB.
	WarnBytes int64
	// MaxBytes is the WAL that one slot may hold back for a node that stays
	// lost; then the slot is dropped. With 0, the default, only the profile sets a limit.
	MaxBytes int64
	// ReleaseAfter is how long the node must have been lost; default 1h.
	ReleaseAfter time.Duration
	// ReleaseMeshSlots lets slots be dropped that are not Healer's own: those
	// that fed the lost node, which then has to be readmitted. Default false.
	ReleaseMeshSlots bool
}
