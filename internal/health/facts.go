package health

import (
	"healer/api"
	"healer/config"
	"healer/internal/data/migration/drift"
	"healer/internal/data/migration/journal"
	"healer/internal/data/sequences"
	"healer/internal/data/server/owner"
	"healer/internal/data/server/schema"
	"healer/internal/subtables"
	"healer/planner"
	"healer/topology"
)

// Facts are what is known of a cluster. What was not read is zero, and leads to no finding.
type Facts struct {
	// World is the planner's input. A command has only its Observation and Now.
	planner.World
	Config config.Config
	// Clocks has a reading of each server's clock, by node.
	Clocks Clocks
	// Collations has the version mismatches, by node.
	Collations map[string][]CollationMismatch
	// Unreceived are the tables whose changes do not pass a link.
	Unreceived []subtables.Unreceived
	// Schemas is what is amiss with the schemas: for the status, what is new and has lasted.
	Schemas drift.Report
	// Watched has what the agent of each node has found over time.
	Watched map[string][]topology.Finding
	// Discarded are the transactions that Spock has left out, until their rows are found equal.
	Discarded []subtables.Discarded
	// Tolerated are the links whose subscription may be missing or unknown for now.
	Tolerated map[planner.Direction]bool

	// The rest is read for healer doctor only.

	// Servers has the survey of each reachable node.
	Servers map[string]Server
	// Agents has the status of each agent that answers, Refused why one that runs cannot be asked.
	Agents  map[string]api.Status
	Refused map[string]error
	// Offers are what is published to each subscription.
	Offers []subtables.Offer
	// SchemasErr is why Schemas may be incomplete.
	SchemasErr error
	// SharedSequences give the same numbers on two nodes.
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
	// Partial are the publications that leave out kinds of changes.
	Partial []PartialPublication `json:"partial"`
	// RowSecurity are the replicated tables whose policies apply to Role, which is Healer's, as to their owner.
	RowSecurity []string `json:"row_security"`
	Role        string   `json:"role"`
	// Patroni is true if Patroni manages the server, Standby if a standby streams from it.
	Patroni bool `json:"patroni"`
	Standby bool `json:"standby"`
	// Features may not work between major versions.
	Features Features `json:"features"`
	// ByColumn are the tables of conflicts.by_column that it has, with their partitions, and Merge those of conflicts.merge.
	ByColumn []schema.Listed `json:"-"`
	Merge    []schema.Listed `json:"-"`
	// KeyGrants are what the role lacks to check foreign keys.
	KeyGrants []string `json:"key_grants"`
	// Hosts are the primary and then the other servers of a dsn with several hosts.
	Hosts []Host `json:"-"`
	// SequenceGrants are what the role lacks to advance the sequences, if there is a standby.
	SequenceGrants []string `json:"-"`
	// SchemaGrants are what it lacks to carry schema changes, if agents are to do that.
	SchemaGrants []string `json:"-"`
	// Journal is what it has of the event triggers, if the file asks for them.
	Journal *journal.State `json:"-"`
	// CannotSubscribe is why it could not make the node's subscriptions anew, if agents are to readmit nodes.
	CannotSubscribe *topology.Fault `json:"-"`
	// Primary is what the role of the primary needs, under the profile or with writers: primary.
	Primary PrimaryNeeds `json:"-"`
	// Commits is read where commits wait for other nodes, or are meant to.
	Commits Commits `json:"-"`
	// Code is what it would run for roles with fewer rights. Creators are such roles that may create tables, if agents carry
	// schema changes as a superuser.
	Code     []owner.Code `json:"-"`
	Creators []string     `json:"-"`
	// Untrusted are the roles whose schema changes agents carry, except those that bring their code.
	Untrusted []string `json:"-"`
	// Err is why the survey of the node is incomplete.
	Err error `json:"-"`
}
