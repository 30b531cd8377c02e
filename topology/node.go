package topology

import (
	"cmp"
	"fmt"
	"strings"
)

// Identity identifies a server instance: one start of one server, on one timeline.
type Identity struct {
	// SystemID is pg_control_system().system_identifier.
	SystemID uint64 `json:"system_id,string"`
	// Timeline is the one that the server writes on.
	Timeline uint32 `json:"timeline"`
	// StartedAt is pg_postmaster_start_time() in microseconds since 1970, compared for
	// equality only.
	StartedAt int64 `json:"started_at"`
}

// Known reports whether the identity was read from a server at all.
func (id Identity) Known() bool { return id.SystemID != 0 }

// Fork is one line of a timeline history file: at SwitchLSN the server switched from Timeline to the next timeline.
type Fork struct {
	Timeline  uint32 `json:"timeline"`
	SwitchLSN LSN    `json:"switch_lsn"`
}

// WorkerState is what the apply worker of a subscription does.
type WorkerState string

// The states of an apply worker.
const (
	// WorkerNone: no worker process runs for the subscription.
	WorkerNone WorkerState = "none"
	// WorkerIdle: the worker waits for its socket (wait event
	// LogicalApplyMain); everything that reached it has been applied.
	WorkerIdle WorkerState = "idle"
	// WorkerBusy: the worker applies, waits for a lock, or synchronises.
	WorkerBusy WorkerState = "busy"
)

// TableName is a table as its schema and name, unquoted.
type TableName struct {
	Schema string `json:"schema"`
	Name   string `json:"name"`
}

// String joins schema and name by a dot, for messages only: it does not quote,
// so it must never be put into SQL.
func (t TableName) String() string { return t.Schema + "." + t.Name }

// Compare orders tables by schema, then by name.
func (t TableName) Compare(o TableName) int {
	return cmp.Or(strings.Compare(t.Schema, o.Schema), strings.Compare(t.Name, o.Name))
}

// Subscription is one node's subscription to another node of the mesh.
type Subscription struct {
	Name string `json:"name"`
	// ID is the subscription's oid on its node; 0 where the engine has none.
	ID uint32 `json:"id"`
	// Provider is the node it reads from; empty when that is not known yet.
	Provider string `json:"provider"`
	Enabled  bool   `json:"enabled"`
	// Origin is the name of the replication origin under which the node
	// applies the provider's transactions.
	Origin string `json:"origin"`
	// Slot is the slot's name at the provider.
	Slot         string   `json:"slot"`
	Publications []string `json:"publications"`
	// Progress is the last commit LSN of the provider that the node has
	// applied (pg_replication_origin_status.remote_lsn); 0 when none yet.
	Progress LSN         `json:"progress"`
	Worker   WorkerState `json:"worker"`
	// Writer is the origin ID that the apply worker writes into its commit records, if that is not the ID of any replication
	// origin (as with Spock). Otherwise it is 0.
	Writer uint32 `json:"writer,omitempty"`
	// Enable is the SQL with which an operator can enable the subscription. It depends on the engine.
	Enable string `json:"-"`
	// Halted is set if the subscription is known to have been disabled by PostgreSQL after an error (disable_on_error), and not
	// by anybody else. Losing the provider counts as such an error. With Spock it is also set for an enabled
	// subscription that has no worker for the transactions that come again after a crash.
	Halted bool `json:"halted,omitempty"`
	// Copied is the provider's LSN up to which the initial copies of all tables are complete; 0 if there were no initial
	// copies. It stands in for Progress while that is 0.
	Copied LSN `json:"copied,omitempty"`
	// Replayed is set after a crash, if the provider then resends transactions that were already applied. It is the position,
	// in this node's own WAL, of the provider's last transaction that crash recovery found. Otherwise it is 0.
	Replayed LSN `json:"replayed,omitempty"`
	// Skipped is set if the subscription is known to have skipped a transaction of its provider. Progress then covers changes
	// that were never applied.
	Skipped bool `json:"skipped,omitempty"`
	// Takeover is set while Healer has disabled the subscription in order to heal the link.
	Takeover Takeover `json:"takeover,omitzero"`
	// Asked is non-zero if the subscription has stopped at a duplicate that an operator has to resolve. The question stays open
	// until Progress reaches this LSN.
	Asked LSN `json:"asked,omitempty"`
	// Application is the application_name in the subscription's connection string, if it has one and can be read.
	// SynchronousCommit is the subscription's synchronous_commit option, if the engine has one.
	Application       string `json:"-"`
	SynchronousCommit string `json:"-"`
	// Streams is set if the subscription's option streaming is on or parallel.
	Streams bool `json:"-"`
	// Overtaken has the marks which say that the node has applied changes ahead of earlier ones of the provider.
	Overtaken []string `json:"-"`
	// Stores has a mark for each file in which the node's agent may have commits that it has confirmed to the provider, beyond Progress.
	Stores []string `json:"-"`
}

// SlotKind says what a replication slot is used for.
type SlotKind string

// The kinds of slots.
const (
	// SlotMesh feeds a subscription of the mesh.
	SlotMesh SlotKind = "mesh"
	// SlotRecovery is a recovery slot. It retains its node's WAL until the peer (To) has all transactions of
	// other nodes that this WAL contains.
	SlotRecovery SlotKind = "recovery"
	// SlotSeed is a new recovery slot that cannot be relied on yet: the peer (To) is not known to have all transactions of
	// other nodes that precede the slot's position.
	SlotSeed SlotKind = "seed"
	// SlotClone is the copy of a recovery slot that one recovery uses.
	SlotClone SlotKind = "clone"
	// SlotHistory is kept some time behind the end of the WAL, so that recent changes can be decoded. It belongs to no peer.
	SlotHistory SlotKind = "history"
	// SlotForeign belongs to somebody else. Healer never touches it.
	SlotForeign SlotKind = "foreign"
)

// Slot is a logical replication slot on a node.
type Slot struct {
	Name   string   `json:"name"`
	Kind   SlotKind `json:"kind"`
	Plugin string   `json:"plugin"`
	// To is the peer for which the slot is kept.
	To string `json:"to,omitempty"`
	// Origin is set for a clone: the lost node whose transactions are replayed through it.
	Origin string `json:"origin,omitempty"`
	Active bool   `json:"active"`
	// Confirmed is confirmed_flush_lsn.
	Confirmed LSN `json:"confirmed"`
	// Restart is restart_lsn.
	Restart LSN `json:"restart"`
	// WALStatus is wal_status: reserved, extended, unreserved or lost.
	WALStatus string `json:"wal_status"`
	// RetainedBytes is the amount of WAL that the slot retains.
	RetainedBytes int64 `json:"retained_bytes"`
}

// Fence is the record on a server (a mark) that Healer has disabled a subscription to a lost node. It lets any agent later enable
// exactly the subscriptions that Healer disabled.
type Fence struct {
	// Subscription is the name of the subscription that was disabled.
	Subscription string `json:"subscription"`
	// Origin is the lost node the subscription reads from.
	Origin string `json:"origin"`
	// Identity is the lost node's identity as known when the fence was made. The node that returns must match it.
	Identity Identity `json:"identity"`
	// Mark is the name of the mark itself, needed to remove it.
	Mark string `json:"mark"`
	// Made is the transaction that created the mark (the xmin of its catalog row), if that was read. It distinguishes a fence
	// from an earlier one that was removed, which has the same name.
	Made uint32 `json:"made,omitempty"`
	// Shared says whether the returned server has the last transaction of Origin that this node applied. It is read only for a
	// plan, and only if Identity is unknown.
	Shared Shared `json:"shared,omitempty"`
}

// Shared says whether a server has committed the last transaction that another node applied from it. If so, both have the same
// commit timestamp, to the microsecond.
type Shared string

// The possible results. The value is empty if the check was not made.
const (
	SharedFound   Shared = "found"
	SharedMissing Shared = "missing"
	// SharedForgotten: one of the two servers no longer has commit timestamps that old.
	SharedForgotten Shared = "forgotten"
)

// GapMark is the record on a laggard's server that a recovery is in progress. It is created before the first transaction is
// replayed, and removed once the laggard is verified. It lets any agent resume the recovery: the gap is (From, To], however much
// of it has been applied since.
type GapMark struct {
	Origin string `json:"origin"`
	From   LSN    `json:"from"`
	To     LSN    `json:"to"`
	Mark   string `json:"mark"`
}

// Bar is the record on a server that a node must not rejoin in its current state. It is needed because the problem may no longer
// be visible the next time that the node is checked.
type Bar struct {
	// Node is the barred node, and Identity its identity when it was barred.
	Node     string   `json:"node"`
	Identity Identity `json:"identity"`
	// Reason is the code of a permanent refusal, or BarRebuild or BarReadmit.
	Reason string `json:"reason"`
	Mark   string `json:"mark"`
}

// BarRebuild is the reason for a bar while the node is being rebuilt and its tables are incomplete. BarReadmit is the reason
// while it is being readmitted, that is, while its rows are reconciled with those of the other nodes.
const (
	BarRebuild = "rebuild_unfinished"
	BarReadmit = "readmit_unfinished"
)

// Owed is the record on a server of a pending comparison of rows with Node.
//
// It is made when a gap of Origin was replayed while Node was down. Node may have changed rows of that gap, and a survivor that
// did not have the rows yet would have skipped those changes. So the rows are compared when Node is back.
//
// If Origin equals Node, the node was allowed to rejoin with its gap still open, so its transactions may conflict with what
// others have done to the same rows since. Such a mark is also made after a crash, with an engine that then applies
// transactions a second time.
type Owed struct {
	Node   string `json:"node"`
	Origin string `json:"origin"`
	Mark   string `json:"mark"`
	// Rows is the part of the mark that names the rows to compare. If it is empty, all tables are compared in full.
	Rows string `json:"rows,omitempty"`
}

// WhyOwed explains why rows still have to be compared with a node, given the origins of its Owed marks. The node itself is
// among the origins if rows of its gap were repaired, if it rejoined with that gap open, or if it applied transactions twice.
func WhyOwed(node string, origins []string) string {
	var others, why []string
	for _, o := range origins {
		if o != node {
			others = append(others, o)
		}
	}
	if len(others) > 0 {
		why = append(why, "was away while transactions of "+strings.Join(others, ", ")+" were recovered")
	}
	if len(others) < len(origins) {
		why = append(why, "may have rows that other nodes have since changed or deleted")
	}
	return strings.Join(why, ", and ")
}

// WhyAhead explains why the rows of these nodes cannot be compared now, or returns "" if they can. That is the case if one node
// receives changes from an origin while Healer has disabled another node's subscription to that origin, which happens if the
// first node subscribed afterwards: a row that is missing on one node may then have been deleted. It is also the case if a node
// receives changes through a relay, which does its own comparisons.
func WhyAhead(nodes []NodeState) string {
	for _, n := range nodes {
		for _, sub := range n.Subscriptions {
			if sub.Relayed() {
				return fmt.Sprintf("changes from %s are relayed to %s through %s", sub.Provider, n.Name, sub.Takeover.Via)
			}
		}
		for _, f := range n.Fences {
			for _, other := range nodes {
				if sub, reads := other.From(f.Origin); reads && sub.Enabled && other.Name != n.Name {
					return fmt.Sprintf("%s receives changes from %s, but %s is fenced off from it", other.Name, f.Origin, n.Name)
				}
				if sub, unknown := other.UnknownTo(f.Origin); unknown && sub.Enabled {
					return fmt.Sprintf("subscription %s on %s may read from %s, but %s is fenced off from it", sub.Name, other.Name, f.Origin, n.Name)
				}
			}
		}
	}
	return ""
}

// Finding is a prerequisite that a server does not meet.
type Finding struct {
	// Code is stable: wal_level, track_commit_timestamp, grant, ...
	Code   string `json:"code"`
	Detail string `json:"detail"`
	// Remedy is the SQL, setting or command that fixes it.
	Remedy string `json:"remedy"`
	// Blocking is set if the finding prevents the node from taking part in a recovery.
	Blocking bool `json:"blocking"`
}

// The codes of findings about links: a node does not subscribe to another, somebody has disabled its subscription, or the
// provider of one of its subscriptions is unknown.
const (
	FindingLinkMissing  = "link_missing"
	FindingLinkDisabled = "subscription_disabled"
	FindingLinkUnknown  = "provider_unknown"
)

// FindingUnreceived is the code of the finding that a link does not replicate some tables.
const FindingUnreceived = "table_unreceived"

// FindingSlotUnread is the code of the finding that a slot retains WAL but has no consumer.
const FindingSlotUnread = "slot_unread"
