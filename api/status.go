package api

import (
	"time"

	"healer/control"
	"healer/events"
	"healer/topology"
)

// State is the condition of the cluster as one agent sees it.
type State string

// The states, best first.
const (
	// Healthy: every node is alive, ready and subscribed, and has a recovery slot for each other, so that the
	// next loss can be healed. No row is known to differ; Verification says up to when rows were compared.
	Healthy State = "healthy"
	// Degraded: something is lost or late, and healing is running, done, or not
	// needed.
	Degraded State = "degraded"
	// Critical: an operator must act, or data is at risk.
	Critical State = "critical"
	// Unknown: the agent has not observed enough to say.
	Unknown State = "unknown"
)

// The lives of a node as its agents judge them.
const (
	LifeUp        = "up"
	LifeSuspected = "suspected"
	LifeFailed    = "failed"
	LifeLeft      = "left"
	LifeReturning = "returning"
	LifeUnknown   = "unknown"
)

// Status is the state of the cluster as one agent sees it. It is the body of GET
// /v1/status.
type Status struct {
	Cluster string `json:"cluster"`
	// Agent is the name of the node whose agent answers.
	Agent string `json:"agent"`
	// Mode is observe, advise or auto.
	Mode string `json:"mode"`
	// Version is the agent's build version.
	Version string `json:"version"`
	// At is when the mesh was last observed, by the agent's clock; zero when
	// it never was.
	At time.Time `json:"at"`
	// State and Reasons are the verdict of Assess; the server fills them in.
	State   State    `json:"state"`
	Reasons []string `json:"reasons"`
	// Paused is true when an operator has stopped automatic action.
	Paused bool `json:"paused"`
	// Control is the operators' orders that are in force.
	Control []control.Entry `json:"control,omitempty"`
	// SteerBy lists how a request that changes something can be authenticated: token,
	// certificate. If it is empty, none is allowed. The server fills it in.
	SteerBy []string `json:"steer_by"`
	// Certificates are those of this agent's own servers.
	Certificates []Certificate `json:"certificates,omitempty"`
	// AgentFindings are what only this agent knows, such as a disk that it cannot write, or that its server refuses writes.
	AgentFindings []topology.Finding `json:"agent_findings,omitempty"`
	// WALUnlimited is why the agent cannot see the disk of its server's WAL, if nothing else limits what that keeps for a lost node.
	WALUnlimited string `json:"wal_unlimited,omitempty"`
	// Advice is why plans are shown and not run although Mode is auto; empty when
	// they are run.
	Advice string `json:"advice,omitempty"`
	// Primary is the role of the node for single-writer clients; nil from agents that do not know of it.
	Primary *Primary `json:"primary,omitempty"`
	// Witnesses are the members without a server, sorted by name.
	Witnesses []Witness `json:"witnesses,omitempty"`
	// Nodes has one entry for each configured node, sorted by name.
	Nodes []Node `json:"nodes"`
	// RoundTrips are those from each agent that this one hears to each server that has answered it, sorted
	// by agent and node.
	RoundTrips []RoundTrip `json:"round_trips,omitempty"`
	// Progress has one entry for each ordered pair of nodes.
	Progress []Progress `json:"progress"`
	// Links say of each direction between two nodes whether changes flow. Left out are links that are fenced
	// or disabled by hand, and those of nodes that are lost, under maintenance or not readable by this agent.
	Links topology.Flows `json:"links,omitempty"`
	// Slots are the logical slots on all nodes that Healer keeps or the mesh uses.
	Slots []Slot `json:"slots"`
	// Feeds are the slots that the nodes' subscriptions read from, also those for a
	// node that is lost.
	Feeds []Feed `json:"feeds"`
	// Providers has the node that each subscription was seen to read from, which a disabled one cannot show. The
	// keys are opaque.
	Providers map[string]string `json:"providers,omitempty"`
	// Current is the running recovery, whichever agent runs it; nil when there is none.
	Current *Recovery `json:"current,omitempty"`
	// Refusals are why lost or returned nodes are not healed now, at most one for each,
	// whichever agent acts.
	Refusals []Refusal `json:"refusals"`
	// HeldRepairs wait for approval, whichever agent has held them.
	HeldRepairs []topology.HeldRepair `json:"held_repairs,omitempty"`
	// Last is the latest recovery that has ended; nil when none has.
	Last *Recovery `json:"last,omitempty"`
	// Verification is the comparison of rows while nothing is lost; nil when it is off.
	Verification *Verification `json:"verification,omitempty"`
	NATS         NATS          `json:"nats"`
	Gossip       Gossip        `json:"gossip"`
	// Hooks are the results of the hooks that this agent has run.
	Hooks []Hook `json:"hooks,omitempty"`
}

// Node is one node of the mesh.
type Node struct {
	Name string `json:"name"`
	// Life is one of the Life constants, Reason why, Since when.
	Life   string    `json:"life"`
	Reason string    `json:"reason,omitempty"`
	Since  time.Time `json:"since"`
	// AgentAlive says whether gossip has the node's agent as a live member.
	AgentAlive bool `json:"agent_alive"`
	// AgentVersion is the build version of the node's agent, as last received; empty when
	// it does not send one.
	AgentVersion string `json:"agent_version,omitempty"`
	// Reachable says whether this agent's last reading of the node succeeded;
	// Problem says why not.
	Reachable bool   `json:"reachable"`
	Problem   string `json:"problem,omitempty"`
	// Ready is false while a blocking finding keeps the node out of
	// recoveries.
	Ready    bool               `json:"ready"`
	Findings []topology.Finding `json:"findings,omitempty"`
	// Conditions are what the detector has found at the node and reports to operators.
	Conditions []Condition `json:"conditions,omitempty"`
	// Unwatched is true when the node's server lives but its agent is gone.
	Unwatched bool `json:"unwatched,omitempty"`
	// Flapping is set while the node fails again and again.
	Flapping *Flapping `json:"flapping,omitempty"`
	// Version is server_version_num, such as 180004; 0 when never read.
	Version int `json:"version"`
	// LogEnd is how far the node is known to have written its log; nil when it
	// is not.
	LogEnd *topology.LogEnd `json:"log_end,omitempty"`
	// Unsent is, for a node that is lost or fenced off, how much of its log no
	// survivor has.
	topology.Unsent
	// Uncompared are the nodes whose gaps were carried while this one was down: a
	// comparison of their rows is pending.
	Uncompared []string `json:"uncompared,omitempty"`
	// Joining is true from the beginning of the node's readmission or rebuild until that is complete.
	Joining bool `json:"joining,omitempty"`
	// Subscriptions are the node's subscriptions to its peers.
	Subscriptions []Subscription `json:"subscriptions"`
}

// Witness is a member without a server.
type Witness struct {
	Name       string `json:"name"`
	AgentAlive bool   `json:"agent_alive"`
	// AgentVersion is as a node's.
	AgentVersion string `json:"agent_version,omitempty"`
}

// RoundTrip is how long a node's server usually takes to answer the probes of an agent.
type RoundTrip struct {
	// Agent is the node or witness whose agent probes.
	Agent string `json:"agent"`
	Node  string `json:"node"`
	// Time is the median of the latest probes, Variation the median of their distances from it.
	Time      Duration `json:"time"`
	Variation Duration `json:"variation"`
	// SilentAfter is how long the agent must be without an answer before it votes that the node has
	// failed: detection.silent_after if the file sets it, else what fits the round trip.
	SilentAfter Duration `json:"silent_after"`
}

// Condition is a row of the detector's table: docs/reference/detection.md.
type Condition struct {
	Code     string          `json:"code"`
	Severity events.Severity `json:"severity"`
	// Text is what was found, Leads what follows from it.
	Text  string `json:"text"`
	Leads string `json:"leads"`
}

// Flapping is the state of a node that fails again and again.
type Flapping struct {
	// Failures is how many there were within the window.
	Failures int `json:"failures"`
	// HoldDown is how long the node must answer without a break before it is
	// taken back; Held is true until it has.
	HoldDown Duration `json:"hold_down"`
	Held     bool     `json:"held"`
}

// Subscription is one node's replication from a peer.
type Subscription struct {
	Name     string               `json:"name"`
	Provider string               `json:"provider"`
	Enabled  bool                 `json:"enabled"`
	Worker   topology.WorkerState `json:"worker"`
	// Fenced is true when Healer disabled the subscription and marked it.
	Fenced bool `json:"fenced"`
	// TakenOver is what had stopped the link, while Healer has disabled the subscription to heal it.
	TakenOver string `json:"taken_over,omitempty"`
	// RelayedVia is the node from whose log Healer carries the provider's changes meanwhile, if any.
	RelayedVia string `json:"relayed_via,omitempty"`
}

// Progress is how far a node has applied the transactions of an origin.
type Progress struct {
	Origin string `json:"origin"`
	Node   string `json:"node"`
	// LSN is the node's progress, in the origin's log; 0/0 while it is not known or
	// nothing of the origin was applied.
	LSN topology.LSN `json:"lsn"`
	// Confirmed stands in for an LSN of 0/0: up to there the origin's log has nothing that the node lacks.
	Confirmed topology.LSN `json:"confirmed,omitempty"`
	// Missing is how many bytes of the origin's log lie between LSN and the
	// most advanced peer: 0 when no peer has more.
	Missing uint64 `json:"missing_bytes"`
	// Lag is how long before the agent's last reading of the origin its log went beyond
	// what the node has of it; 0 when it has not, absent while it is not known.
	Lag *Duration `json:"lag,omitempty"`
}

// NoneYet reports whether nothing of the origin was applied because there is nothing to apply.
func (p Progress) NoneYet() bool {
	return p.LSN == 0 && p.Missing == 0 && p.Lag != nil && *p.Lag == 0
}

// Feed is a slot of the mesh on the provider Node, for the subscription of For.
type Feed struct {
	Node string `json:"node"`
	For  string `json:"for"`
	Name string `json:"name"`
}

// Slot is a slot on a node that Healer keeps or the mesh uses.
type Slot struct {
	// Node has the slot, For is the peer it is kept for.
	Node string            `json:"node"`
	For  string            `json:"for"`
	Name string            `json:"name"`
	Kind topology.SlotKind `json:"kind"`
	// Confirmed is the slot's position in Node's log.
	Confirmed topology.LSN `json:"confirmed"`
	// RetainedBytes is the WAL the slot holds back.
	RetainedBytes int64 `json:"retained_bytes"`
	// Lag is how far Confirmed is behind the end of Node's log: for a slot of the mesh,
	// what For has not confirmed yet.
	Lag uint64 `json:"lag_bytes"`
	// WALStatus is reserved, extended, unreserved or lost.
	WALStatus string `json:"wal_status"`
	// AtRisk is true from the configured limit of retained WAL on.
	AtRisk bool `json:"at_risk"`
}

// RecoverySlots is how many recovery slots the mesh keeps, one on each node for each other
// when it is complete.
func (s Status) RecoverySlots() int {
	n := 0
	for _, slot := range s.Slots {
		if slot.Kind == topology.SlotRecovery {
			n++
		}
	}
	return n
}

// The states of a recovery.
const (
	RecoveryRunning  = "running"
	RecoveryVerified = "verified"
	// RecoveryIncomplete: a node that is not lost was left out.
	RecoveryIncomplete = "incomplete"
	RecoveryFailed     = "failed"
	RecoveryCancelled  = "cancelled"
	// RecoveryInterrupted: the run's agent ended in the middle, and another run
	// goes on.
	RecoveryInterrupted = "interrupted"
)

// Recovery is one run of the recovery protocol, or of taking a node back.
type Recovery struct {
	ID string `json:"id"`
	// Kind is recovery, rejoin, readmit, rebuild, add, drop or link.
	Kind string `json:"kind"`
	// Node is the lost or returned node.
	Node string `json:"node"`
	// State is one of the Recovery constants.
	State string `json:"state"`
	// Step is the running step, such as "subscribe n1->n3"; empty when the recovery
	// has ended.
	Step string `json:"step,omitempty"`
	// Source is the survivor the gap is carried from; empty when none is.
	Source  string    `json:"source,omitempty"`
	Started time.Time `json:"started"`
	// Duration is how long it took, or has taken so far.
	Duration Duration `json:"duration"`
	// Transactions is how many the laggards lacked and have now. Applied of
	// them were applied by the run that has finished, the others by earlier runs.
	// Repaired are rows that replay alone would have left different.
	Transactions int64 `json:"transactions"`
	Applied      int64 `json:"applied"`
	Repaired     int64 `json:"repaired"`
	// Unsent is, for a recovery, how much of the lost node's log no survivor had then.
	topology.Unsent
	// Conflicts is how many writes of the lost node conflicted with another node's,
	// when they were applied or in the comparison; ConflictCounts has them by table,
	// kind and action.
	Conflicts      int64                    `json:"conflicts"`
	ConflictCounts []topology.ConflictCount `json:"conflict_counts,omitempty"`
	// Error says why it failed, or which nodes were left out and why, and Hint what to do.
	Error string `json:"error,omitempty"`
	Hint  string `json:"hint,omitempty"`
}

// Refusal is why a lost or returned node is not healed now.
type Refusal struct {
	// Subject is the lost or returned node.
	Subject string `json:"subject"`
	// Reason is a stable code, Node the node that prevents the plan, if any.
	Reason string `json:"reason"`
	Node   string `json:"node,omitempty"`
	Why    string `json:"why"`
	Remedy string `json:"remedy"`
	// Wait is true when the obstacle may pass by itself.
	Wait bool `json:"wait"`
	// Recovery is the plan's id. Plan is the shape of the plan that waits for an
	// approval; empty when none does.
	Recovery string `json:"recovery,omitempty"`
	Plan     string `json:"plan,omitempty"`
	// By is the agent that reported the refusal; empty when the answering agent comes to
	// the same result itself.
	By string `json:"by,omitempty"`
	// Choice is set for a question about duplicates that POST /v1/control/keep can answer.
	Choice *Choice `json:"choice,omitempty"`
}

// Choice is the open questions about duplicates that one order answers. The refusals of these questions share it.
type Choice struct {
	// ID changes when a question is added or answered.
	ID string `json:"id"`
	// Table has the rows. It is empty if a link is stopped: the answer then applies to all tables.
	Table string `json:"table,omitempty"`
	// Questions is how many there are, with one for each stopped link.
	Questions int `json:"questions"`
	// Nodes are those whose rows can be kept.
	Nodes []string `json:"nodes"`
}

// Verification is the continuous comparison of rows.
type Verification struct {
	// Node is the node whose writes this agent compares, Until the time up to which it has; zero
	// when it has compared nothing yet.
	Node  string    `json:"node"`
	Until time.Time `json:"until"`
	// Whole is, on the agent that compares whole tables, when the table was compared whose comparison
	// is the longest ago.
	Whole time.Time `json:"whole,omitzero"`
	// Obstacle is why nothing is compared now; empty when nothing is in the way.
	Obstacle string `json:"obstacle,omitempty"`
	// Behind is why the comparison is over a minute behind; empty when it keeps up.
	Behind string `json:"behind,omitempty"`
	// Failing is why a whole table could not be compared at the last two attempts.
	Failing string `json:"failing,omitempty"`
	// Pending is how many rows wait to be compared, Compared how many were since the agent's start.
	Pending  int   `json:"pending"`
	Compared int64 `json:"compared"`
	// Differing is how many rows are not the same on all nodes, as all agents have found, Tables the
	// same by table. Rows are 20 of them at most. More is true if further rows differ.
	Differing int            `json:"differing"`
	More      bool           `json:"more,omitempty"`
	Tables    map[string]int `json:"tables"`
	Rows      []DifferingRow `json:"rows"`
	// Owed are the tables that this agent has still to compare whole, because it is not known which of
	// their rows were written. Left are the written tables whose rows are not compared.
	Owed []LeftTable `json:"owed"`
	Left []LeftTable `json:"left"`
	// Conflicts are those of the node; healer status adds those of the others.
	Conflicts []TableConflicts `json:"conflicts,omitempty"`
}

// DifferingRow is a row that is not the same on all nodes.
type DifferingRow struct {
	Table string `json:"table"`
	// Key is the row's key, as column=value.
	Key   string    `json:"key"`
	Since time.Time `json:"since"`
	// MissingOn are the nodes that do not have it.
	MissingOn []string `json:"missing_on,omitempty"`
	// Cause is the likely cause, as in the event divergence.found; empty if nothing shows one.
	Cause string `json:"cause,omitempty"`
	// Undecided is why the agents do not repair it, as in that event.
	Undecided string `json:"undecided,omitempty"`
}

// LeftTable is a table that is not compared.
type LeftTable struct {
	Table string `json:"table"`
	Why   string `json:"why"`
}

// NATS is the agent's connection to its event bus. Healing does not depend on it.
type NATS struct {
	Connected bool `json:"connected"`
	// Problem is what is wrong; empty when nothing is.
	Problem string `json:"problem,omitempty"`
	// StreamReady says whether the cluster's stream accepts messages.
	StreamReady bool `json:"stream_ready"`
	// OutboxDepth is the number of events kept locally that the stream has
	// not acknowledged.
	OutboxDepth int `json:"outbox_depth"`
	// Refused counts what the agent's own NATS server has refused since its start, by
	// reason: login, permission, tls or too_large.
	Refused map[string]uint64 `json:"refused,omitempty"`
}

// Certificate is the state of one server's TLS certificate.
type Certificate struct {
	// Door is the server that uses it: api or nats.
	Door string `json:"door"`
	// NotAfter is when the certificate in use expires.
	NotAfter time.Time `json:"not_after"`
	// Problem is why the present files are not in use.
	Problem string `json:"problem,omitempty"`
}

// Duration is a time.Duration that JSON shows as text, such as "1.5s".
type Duration time.Duration

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(b []byte) error {
	v, err := time.ParseDuration(string(b))
	*d = Duration(v)
	return err
}
