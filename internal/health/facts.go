package health

import (
	"healer/api"
	"healer/config"
	"healer/internal/data/migration/drift"
	"healer/internal/data/migration/journal"
	"healer/internal/data/sequences"
	"healer/internal/data/server/owner"
	"healer/internal/sql/schema"
	"healer/internal/subtables"
	"healer/planner"
	"healer/topology"
)

// Facts are what is known about a cluster. Anything that was not read has its zero value, and causes no finding.
type Facts struct {
	// World is the planner's input. A command fills in only its Observation and Now.
	planner.World
	Config config.Config
	// Clocks has a reading of each server's clock, by node.
	Clocks Clocks
	// Collations has the version mismatches, by node.
	Collations map[string][]CollationMismatch
	// Unreceived are the tables whose changes are not replicated over some link.
	Unreceived []subtables.Unreceived
	// Schemas has the schema problems. For the status, it has only those that are new and have persisted.
	Schemas drift.Report
	// Unrecorded says why a node does not record its schema changes, by node.
	Unrecorded map[string][]Finding
	// Watched has the findings of each node's agent from watching over time.
	Watched map[string][]topology.Finding
	// Discarded are the transactions that Spock has discarded. They are listed until their rows are found equal.
	Discarded []subtables.Discarded
	// Tolerated are the links whose subscription may be missing or unknown for now.
	Tolerated map[planner.Direction]bool

	// The remaining fields are read only for healer doctor.

	// Servers has the survey of each reachable node.
	Servers map[string]Server
	// Agents has the status of each agent that answers. Refused has the error for each agent that runs but cannot be queried.
	Agents  map[string]api.Status
	Refused map[string]error
	// Offers describe what is published to each subscription.
	Offers []subtables.Offer
	// SchemasErr is why Schemas may be incomplete.
	SchemasErr error
	// SharedSequences are the sequences that generate the same values on two nodes.
	SharedSequences []sequences.Collision
	// UnreceivedErr and SequencesErr are why Unreceived and SharedSequences may be incomplete.
	UnreceivedErr, SequencesErr error
	// DiscardedErr is the same for Discarded.
	DiscardedErr error
}

// Server is what a survey reads from one node.
type Server struct {
	// Keyless are the published tables without a replica identity.
	Keyless []KeylessTable `json:"keyless"`
	// Partial are the publications that omit some kinds of changes.
	Partial []PartialPublication `json:"partial"`
	// RowSecurity are the replicated tables whose policies apply even to their owner, and so to Role, which is Healer's role.
	RowSecurity []string `json:"row_security"`
	Role        string   `json:"role"`
	// Connections is how many connections the database accepts from roles for which none are reserved.
	Connections int `json:"connections"`
	// Patroni is true if Patroni manages the server, Standby if a standby streams from it.
	Patroni bool `json:"patroni"`
	Standby bool `json:"standby"`
	// Features are the objects that may not work between major versions.
	Features Features `json:"features"`
	// ByColumn are the tables of conflicts.by_column that exist on the node, with their partitions. Merge is the same for
	// conflicts.merge.
	ByColumn []schema.Listed `json:"-"`
	Merge    []schema.Listed `json:"-"`
	// KeyGrants are the grants that Healer's role needs in order to check foreign keys, and lacks.
	KeyGrants []string `json:"key_grants"`
	// Hosts are the servers of a dsn with several hosts, the primary first.
	Hosts []Host `json:"-"`
	// SequenceGrants are the missing grants for advancing sequences. They are read if there is a standby.
	SequenceGrants []string `json:"-"`
	// SchemaGrants are the missing grants for applying schema changes. They are read if agents are configured to do that.
	SchemaGrants []string `json:"-"`
	// Journal is the state of the event triggers, if the configuration asks for them.
	Journal *journal.State `json:"-"`
	// Readers are those outside the mesh that get the journal's rows. They are read with Journal.
	Readers journal.Readers `json:"-"`
	// Unordered are the tables that have yet to get the triggers which keep their rows in order.
	Unordered []journal.Table `json:"-"`
	// CannotSubscribe is why Healer's role could not recreate the node's subscriptions. It is read if agents are configured to
	// readmit nodes.
	CannotSubscribe *topology.Fault `json:"-"`
	// Primary is what the server lacks for moving the primary role. It is read with profile: hands_off or writers: primary.
	Primary PrimaryNeeds `json:"-"`
	// Commits is read if commits wait for other nodes, or are configured to.
	Commits Commits `json:"-"`
	// Code is the code of less privileged roles that would run with Healer's privileges. Creators are the less privileged roles
	// that may create tables; they are read if agents apply schema changes as a superuser.
	Code     []owner.Code `json:"-"`
	Creators []string     `json:"-"`
	// Untrusted are the roles whose schema changes agents apply only if they do not install that role's code.
	Untrusted []string `json:"-"`
	// Err is why the survey of the node is incomplete.
	Err error `json:"-"`
}
