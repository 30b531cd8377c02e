package events

import (
	"time"

	"healer/topology"
)

// The data of events, by kind. They are structs of plain values, so that a
// subscriber decodes Event.Data without importing anything but this package.

// Planned is the data of recovery.planned.
type Planned struct {
	// Plan is "recovery", "rejoin", "readmit", "rebuild", "add", "drop", "link" or "schema".
	Plan      string   `json:"plan"`
	Node      string   `json:"node"`
	Survivors []string `json:"survivors"`
	// Shape is the name by which the plan is approved.
	Shape string `json:"shape,omitempty"`
	// Final is true when every survivor is fenced off; until then the rest is an
	// estimate.
	Final     bool          `json:"final"`
	Watermark topology.LSN  `json:"watermark"`
	Source    string        `json:"source,omitempty"`
	Lanes     []PlannedLane `json:"lanes,omitempty"`
	Steps     []PlannedStep `json:"steps,omitempty"`
	// LeftOut are the live nodes that the recovery will not heal.
	LeftOut []LeftOut `json:"left_out,omitempty"`
	topology.Unsent
}

// PlannedLane is the healing of one laggard with the lost node's transactions in (from, to].
type PlannedLane struct {
	Target string       `json:"target"`
	Source string       `json:"source"`
	From   topology.LSN `json:"from"`
	To     topology.LSN `json:"to"`
	// Rows is true when rows take the place of transactions that no log has any more.
	Rows bool `json:"rows,omitempty"`
}

// PlannedStep is one step of a plan.
type PlannedStep struct {
	ID     string `json:"id"`
	Kind   string `json:"kind"`
	Node   string `json:"node,omitempty"`
	Target string `json:"target,omitempty"`
}

// Started is the data of recovery.started.
type Started struct {
	Plan string `json:"plan"`
	Node string `json:"node"`
	Run  string `json:"run"`
}

// Step is the data of recovery.step: how one step ended.
type Step struct {
	Step   string `json:"step"`
	Kind   string `json:"kind"`
	Node   string `json:"node,omitempty"`
	Target string `json:"target,omitempty"`
	Run    string `json:"run"`
	// State is done, already, failed or cancelled.
	State    string `json:"state"`
	Attempts int    `json:"attempts"`
	// DurationMS is the time for all attempts.
	DurationMS int64            `json:"duration_ms"`
	Evidence   string           `json:"evidence,omitempty"`
	Figures    map[string]int64 `json:"figures,omitempty"`
	Error      string           `json:"error,omitempty"`
	Hint       string           `json:"hint,omitempty"`
}

// Verified is the data of recovery.verified.
type Verified struct {
	Node      string       `json:"node"`
	Source    string       `json:"source,omitempty"`
	Watermark topology.LSN `json:"watermark"`
	Survivors []string     `json:"survivors"`
	// Laggards are the transactions that each laggard but those in Rows lacked.
	Laggards map[string]int64 `json:"laggards"`
	// Rows are the laggards that got rows in place of transactions.
	Rows []string `json:"rows,omitempty"`
	// TransactionsRecovered is the sum of Laggards, however many runs it took.
	TransactionsRecovered int64 `json:"transactions_recovered"`
	// TransactionsApplied is how many transactions this run applied itself.
	TransactionsApplied int64 `json:"transactions_applied"`
	// Remaining are the nodes that were left out, only in recovery.incomplete.
	Remaining []string `json:"remaining,omitempty"`
	// Uncompared are the survivors with nobody left to compare their rows with, only in
	// recovery.incomplete.
	Uncompared []Uncompared `json:"uncompared,omitempty"`
	topology.Unsent
	RowsCompared int64 `json:"rows_compared"`
	RowsRepaired int64 `json:"rows_repaired"`
	// Conflicts are those of this run.
	Conflicts  *Conflicts `json:"conflicts,omitempty"`
	DurationMS int64      `json:"duration_ms"`
	// PhasesMS is the time by kind of step.
	PhasesMS map[string]int64 `json:"phases_ms"`
	Run      string           `json:"run"`
}

// Incomplete is the data of recovery.incomplete.
type Incomplete struct {
	Verified
	LeftOut []LeftOut `json:"left_out"`
}

// LeftOut is a live node that a recovery does not heal and compare.
type LeftOut struct {
	Node string `json:"node"`
	// Reason is a code of docs/operating/troubleshooting.md.
	Reason string `json:"reason"`
	Why    string `json:"why"`
	Remedy string `json:"remedy"`
}

// Uncompared is a survivor whose rows were not compared with anybody's.
type Uncompared struct {
	Node   string `json:"node"`
	Why    string `json:"why"`
	Remedy string `json:"remedy"`
}

// Rejoined is the data of node.rejoined.
type Rejoined struct {
	Node string `json:"node"`
	// Survivors are the nodes that read from Node again.
	Survivors  []string         `json:"survivors"`
	DurationMS int64            `json:"duration_ms"`
	PhasesMS   map[string]int64 `json:"phases_ms"`
	// Run is "readmit", "rebuild" or "add" after these plans, else the id of the run.
	Run string `json:"run"`
}

// Healed is the data of link.healed.
type Healed struct {
	// Links are those that the plan was made for, as they were then.
	Links []topology.Flow `json:"links"`
	// TransactionsApplied is how many transactions the run has applied in place of the subscriptions.
	TransactionsApplied int64      `json:"transactions_applied"`
	RowsRepaired        int64      `json:"rows_repaired"`
	Conflicts           *Conflicts `json:"conflicts,omitempty"`
	DurationMS          int64      `json:"duration_ms"`
	Run                 string     `json:"run"`
}

// Synced is the data of schema.synced.
type Synced struct {
	// Node is the one on which the schema was changed, Nodes are the others that took part.
	Node  string   `json:"node"`
	Nodes []string `json:"nodes"`
	// Changes is how many changes the run has made on all of them together.
	Changes int64 `json:"changes"`
	// RowsRepaired counts the rows of new tables and the values of columns that were copied.
	RowsRepaired int64 `json:"rows_repaired"`
	// TransactionsApplied is how many transactions the run has applied in place of the subscriptions.
	TransactionsApplied int64  `json:"transactions_applied"`
	DurationMS          int64  `json:"duration_ms"`
	Run                 string `json:"run"`
}

// Superseded is the data of repair.superseded.
type Superseded struct {
	// Node is the one that is readmitted.
	Node string `json:"node"`
	// Rows is how many rows have lost a version.
	Rows int64 `json:"rows"`
	// Report is text that says where these versions are saved, and names the first rows.
	Report string `json:"report"`
	Run    string `json:"run"`
}

// Dropped is the data of node.dropped.
type Dropped struct {
	Node      string   `json:"node"`
	Survivors []string `json:"survivors"`
	// Forced is true when no verified recovery came before it.
	Forced bool `json:"forced"`
	// Lost is what survivors will never get.
	Lost []Lost `json:"lost,omitempty"`
	topology.Unsent
}

// Lost is what a survivor lacks of a dropped node, and another one has.
type Lost struct {
	Node  string `json:"node"`
	Bytes int64  `json:"bytes"`
	// Transactions is -1 if they could not be counted.
	Transactions int64 `json:"transactions"`
}

// Failed is the data of recovery.failed and recovery.cancelled.
type Failed struct {
	Plan string `json:"plan"`
	Node string `json:"node"`
	// Reason is a code, most of them in docs/operating/troubleshooting.md.
	Reason string `json:"reason"`
	Error  string `json:"error"`
	Hint   string `json:"hint,omitempty"`
	// Step is the id of the step that failed.
	Step string `json:"step,omitempty"`
	Kind string `json:"kind,omitempty"`
	// On is the node on which the step failed.
	On string `json:"on,omitempty"`
	// Retry is true when Healer plans again by itself.
	Retry bool `json:"retry"`
	// TransactionsRecovered is what this run carried all the same.
	TransactionsRecovered int64 `json:"transactions_recovered"`
	topology.Unsent
	// Conflicts are those of this run.
	Conflicts  *Conflicts `json:"conflicts,omitempty"`
	DurationMS int64      `json:"duration_ms"`
	Run        string     `json:"run"`
}

// Conflicts sums up the conflicts of a run; `healer recovery show` has them all.
type Conflicts struct {
	Total int64 `json:"total"`
	// Counts are 50 at most.
	Counts []topology.ConflictCount `json:"counts"`
	// First are five at most.
	First []topology.RowConflict `json:"first"`
}

// Refused is the data of recovery.refused.
type Refused struct {
	Plan   string `json:"plan"`
	Reason string `json:"reason"`
	// Blocker is the node that is in the way.
	Blocker string `json:"blocker,omitempty"`
	Why     string `json:"why"`
	Remedy  string `json:"remedy"`
	// Wait is true when the cause may pass by itself.
	Wait bool `json:"wait"`
}

// SecondAgent is the data of agent.refused.
type SecondAgent struct {
	Node string `json:"node"`
	// Holder is the address of the agent that stays.
	Holder string `json:"holder"`
	// HolderSince is when that agent started, by its own clock.
	HolderSince time.Time `json:"holder_since"`
	// Refused is the address of the second agent.
	Refused      string    `json:"refused"`
	RefusedSince time.Time `json:"refused_since"`
}

// Judged is the data of the verdicts about a node.
type Judged struct {
	Node string `json:"node"`
	// Life is unknown, up, suspected, failed, left or returning.
	Life string `json:"life"`
	// Reason is who saw what.
	Reason string `json:"reason"`
	// Condition is the strongest that decided, one of docs/reference/detection.md.
	Condition string `json:"condition,omitempty"`
	// Findings are conditions to report although the node may well live.
	Findings []string `json:"findings,omitempty"`
	// Abstained is true when the accusations suffice but this agent may not judge.
	Abstained bool `json:"abstained,omitempty"`
	// Maintained is true during a maintenance.
	Maintained bool `json:"maintenance,omitempty"`
	// Unwatched is true when the node's agent is gone and its server lives.
	Unwatched bool `json:"unwatched,omitempty"`
	// AgentSince is when the missing agent had started, in microseconds since 1970.
	AgentSince int64 `json:"agent_since,omitempty"`
	// Incarnation is the name of this life of the node.
	Incarnation string `json:"incarnation"`
	// Episode is the number of this life.
	Episode  uint64            `json:"episode"`
	Identity topology.Identity `json:"identity,omitzero"`
	// Failures are those within the flap window.
	Failures []time.Time `json:"failures,omitempty"`
	// HoldDownMS is how long a flapping node must answer before it may return.
	HoldDownMS int64 `json:"hold_down_ms,omitempty"`
	// Held is true while the node is held down.
	Held bool `json:"held,omitempty"`
	// Evidence is what counted.
	Evidence []Witnessed `json:"evidence"`
	// At is when the agent reached the verdict.
	At time.Time `json:"at"`
}

// Witnessed is what one observer found at a node.
type Witnessed struct {
	Observer string `json:"observer"`
	// Kind is positive, silent, refuting or neutral.
	Kind      string `json:"kind"`
	Condition string `json:"condition"`
	Detail    string `json:"detail,omitempty"`
	// LastedMS is how long the observer had no answer.
	LastedMS int64 `json:"lasted_ms"`
	// AgeMS is how old its report was.
	AgeMS int64 `json:"age_ms"`
}

// Slot is the data of slot.created, slot.at_risk and slot.released.
type Slot struct {
	// Node is the one with the slot.
	Node string `json:"node"`
	// For is the peer that it is kept for.
	For    string        `json:"for"`
	Slot   topology.Slot `json:"slot"`
	Why    string        `json:"why,omitempty"`
	Remedy string        `json:"remedy,omitempty"`
}

// Said is the data of operators' orders.
type Said struct {
	// Kind is maintenance, pause or acknowledgement.
	Kind string `json:"kind"`
	// Subject is a node, or node/recovery; empty for all nodes.
	Subject string    `json:"subject,omitempty"`
	At      time.Time `json:"at"`
	// Until is when it ends by itself.
	Until  time.Time `json:"until,omitzero"`
	By     string    `json:"by,omitempty"`
	Reason string    `json:"reason,omitempty"`
	// Ended is true when an earlier order ends.
	Ended bool `json:"ended,omitempty"`
}

// Divergence is the data of divergence.found and divergence.repaired.
type Divergence struct {
	// Table joins Schema and Name by a dot.
	Table  string `json:"table"`
	Schema string `json:"schema"`
	Name   string `json:"name"`
	// Key is the row's key, as column=value, and shortened; KeyColumns and KeyValues are the whole key. In
	// a table without a key there are no columns, and the value is the row.
	Key        string   `json:"key"`
	KeyColumns []string `json:"key_columns"`
	KeyValues  []string `json:"key_values"`
	// Versions has the row on each node, as it was when the difference was found.
	Versions []RowVersion `json:"versions"`
	// Since is when it was found.
	Since time.Time `json:"since"`
	// Equal is when the row was equal again, in divergence.repaired: it was read after that.
	Equal time.Time `json:"equal,omitzero"`
	// Cause is the likely cause: not_sent, if it was written under a replication origin that is no
	// node's; conflict, if nodes applied concurrent writes in different orders; update_missing, if an UPDATE
	// reached nodes that lacked the row. Empty if nothing shows one.
	Cause string `json:"cause,omitempty"`
	// Undecided is set if the agents repair rows, but nothing shows which version of this one is right:
	// time_unknown, deletion_unknown, same_write or sum_unknown. An operator settles it with healer verify --repair --prefer NODE --dry-run.
	// With shared_sequence they are different rows, which have to be renumbered.
	Undecided string `json:"undecided,omitempty"`
}

// RowVersion is a row on one node.
type RowVersion struct {
	Node string `json:"node"`
	// Missing is true if the node does not have the row.
	Missing bool `json:"missing,omitempty"`
	// Author is the node that wrote it, At the time; empty if the server does not know them.
	Author string    `json:"author,omitempty"`
	At     time.Time `json:"at,omitzero"`
}
