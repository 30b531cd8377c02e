package topology

import (
	"fmt"
	"time"
)

// FlowState says whether changes are being replicated from one node to another.
type FlowState string

// The states of a link.
const (
	// FlowFlowing: changes arrive, or there are none to deliver.
	FlowFlowing FlowState = "flowing"
	// FlowLagging: the link works, but changes have been waiting for a while.
	FlowLagging FlowState = "lagging"
	// FlowStalled: the link is connected and has changes to deliver, but nothing moves.
	FlowStalled FlowState = "stalled"
	// FlowFailing: the apply worker cannot connect, or ends with an error each time it starts.
	FlowFailing FlowState = "failing"
	// FlowRelayed: the subscription does not work, and Healer relays the changes through a third node.
	FlowRelayed FlowState = "relayed"
)

// Stopped reports whether a link in this state delivers nothing.
func (s FlowState) Stopped() bool { return s == FlowStalled || s == FlowFailing }

// CauseKind says what has stopped a link.
type CauseKind string

// What may stop a link.
const (
	// CauseDuplicateKey: an incoming row has the key or a unique value of a row of the subscriber.
	CauseDuplicateKey CauseKind = "duplicate_key"
	// CauseSlotLost: the subscription's slot on the provider is invalidated or gone.
	CauseSlotLost CauseKind = "slot_lost"
	// CauseNoRoute: both servers run, but the subscriber cannot reach the provider.
	CauseNoRoute CauseKind = "no_route"
	// CauseSchema: the subscriber lacks a table or a column that the provider sends.
	CauseSchema CauseKind = "schema_mismatch"
	// CauseLogin: the provider refuses the subscription's login.
	CauseLogin CauseKind = "login_refused"
	// CauseLock: the apply worker waits for a lock.
	CauseLock CauseKind = "lock"
	// CauseSenderHung: the provider's walsender is running, but sends nothing.
	CauseSenderHung CauseKind = "walsender_hung"
	// CauseWorkerHung: the subscriber's apply worker is running, but applies nothing.
	CauseWorkerHung CauseKind = "worker_hung"
	// CauseNoWorker: the subscriber may not start another apply worker.
	CauseNoWorker CauseKind = "no_worker"
	// CauseStandby: one of the two nodes waits for its physical standby.
	CauseStandby CauseKind = "standby_behind"
	// CauseApplyError: the apply worker connects, and exits with an error that has not been identified yet.
	CauseApplyError CauseKind = "apply_error"
	// CauseUnknown: nothing that was read explains it.
	CauseUnknown CauseKind = "unknown"
)

// Cause is what has stopped a link.
type Cause struct {
	Kind CauseKind `json:"kind"`
	// Detail describes the cause in one sentence.
	Detail string `json:"detail"`
	// Remedy says what to do, with the SQL or the command.
	Remedy string `json:"remedy,omitempty"`
	// Table is the table concerned, as schema.name.
	Table string `json:"table,omitempty"`
	// Key is the duplicate value, as in (id)=(7).
	Key string `json:"key,omitempty"`
	// Constraint is the constraint that the duplicate violates.
	Constraint string `json:"constraint,omitempty"`
	// LSN is the provider's transaction that cannot be applied.
	LSN LSN `json:"lsn,omitempty"`
	// PID is the process that blocks the link: the holder of the lock, or the process that hangs.
	PID int `json:"pid,omitempty"`
}

// Flow is the state of replication from one node to another. Only links that should be replicating have one, so there is none if
// Healer has disabled the link because its provider was lost, an operator has disabled it, or one of its nodes is lost.
type Flow struct {
	Provider     string    `json:"provider"`
	Subscriber   string    `json:"subscriber"`
	Subscription string    `json:"subscription"`
	State        FlowState `json:"state"`
	// Since is when a stopped link last made progress or, for a lagging link, when changes began to queue up.
	Since time.Time `json:"since,omitzero"`
	// Via is the third node of a relayed link.
	Via string `json:"via,omitempty"`
	// Cause is set while the link is stopped or relayed.
	Cause Cause `json:"cause,omitzero"`
}

// Problem describes a stopped link from the point of view of its subscriber.
func (f Flow) Problem() string {
	return fmt.Sprintf("subscription %s is %s, and nothing arrives from %s (%s): %s", f.Subscription, f.State, f.Provider, f.Cause.Kind, f.Cause.Detail)
}

// Flows are the links of a mesh, ordered by provider and subscriber.
type Flows []Flow

// Of returns the link from provider to subscriber.
func (fs Flows) Of(provider, subscriber string) (Flow, bool) {
	for _, f := range fs {
		if f.Provider == provider && f.Subscriber == subscriber {
			return f, true
		}
	}
	return Flow{}, false
}

// Stopped returns the links that deliver nothing.
func (fs Flows) Stopped() (out Flows) {
	for _, f := range fs {
		if f.State.Stopped() {
			out = append(out, f)
		}
	}
	return out
}
