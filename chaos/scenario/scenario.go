package scenario

import (
	"fmt"
	"slices"
	"time"

	"healer/chaos/fault"
	"healer/chaos/internal/trial"
	"healer/chaos/workload"
)

// Scenario is one chaos run.
type Scenario struct {
	// Name is [a-z0-9-]; About describes it in a sentence.
	Name  string `yaml:"name"`
	About string `yaml:"about,omitempty"`
	// Seed determines the clients' choices.
	Seed uint64 `yaml:"seed,omitempty"`
	// Nodes is the size of a local cluster, 3 to 5; 3 when zero. PG is the version of its
	// nodes. Neither applies to a user's own cluster.
	Nodes int    `yaml:"nodes,omitempty"`
	PG    Majors `yaml:"pg,omitempty"`
	// Engine is what replicates a local cluster, one of fault.Engines; empty is
	// PostgreSQL's own logical replication.
	Engine string `yaml:"engine,omitempty"`
	// Epoch is how many times the servers of a local cluster have used up 2^32 transaction ids.
	Epoch int `yaml:"epoch,omitempty"`
	// RoundTrip lies between any two nodes of a local cluster, on all their links, for the whole run.
	RoundTrip time.Duration `yaml:"round_trip,omitempty"`
	// Readmit lets the agents of a local cluster take back a node that lacks transactions which
	// others have of it.
	Readmit bool `yaml:"readmit,omitempty"`
	// FailoverGrace is their detection.failover_grace.
	FailoverGrace time.Duration `yaml:"failover_grace,omitempty"`
	// Afterwards is how long the clients go on writing when the schedule is over.
	Afterwards time.Duration `yaml:"afterwards,omitempty"`
	// Verify lets the agents of a local cluster compare rows all the time, and make equal what has
	// drifted apart.
	Verify bool `yaml:"verify,omitempty"`
	// HealLinks lets the agents of a local cluster heal links that have stopped.
	HealLinks bool `yaml:"heal_links,omitempty"`
	// HandsOff gives the agents of a local cluster that profile, and adds an application that writes the
	// same rows on all nodes. With Rivals it also creates duplicates that only a person can settle.
	// On Spock the application changes delta-apply balances, and there are no other clients.
	HandsOff bool `yaml:"hands_off,omitempty"`
	Rivals   bool `yaml:"rivals,omitempty"`
	// Primary gives the agents that profile too, and replaces all other clients by an application that writes only
	// through HAProxy's port of the primary. Writers is the key of that name in their file: all when empty, or primary.
	Primary bool   `yaml:"primary,omitempty"`
	Writers string `yaml:"writers,omitempty"`
	// Roaming gives the agents that profile too, with clients that write their rows on one node after the other.
	// It needs DDLTriggers. There are other clients only with HandsOff.
	Roaming bool `yaml:"roaming,omitempty"`
	// Commit is that key of their file, with Primary or Roaming: local when empty, or quorum. Then no acknowledged
	// commit may be lost.
	Commit string `yaml:"commit,omitempty"`
	// ListHosts adds clients whose connection string lists all hosts. It needs Writers primary and Commit quorum.
	ListHosts bool `yaml:"list_hosts,omitempty"`
	// DDLTriggers is their key ddl_triggers, with HandsOff, Primary or Roaming.
	DDLTriggers bool `yaml:"ddl_triggers,omitempty"`
	// Tutorial gives a local cluster the roles of docs/start/tutorial.md, which are no superusers, and the rest of its file.
	// It needs Writers primary, Commit quorum and DDLTriggers.
	Tutorial bool `yaml:"tutorial,omitempty"`
	// Savepoints lets the clients of Primary roll back to savepoints.
	Savepoints bool `yaml:"savepoints,omitempty"`
	// Application replaces all other clients by a user's own. The agents have that profile too, DDLTriggers, and
	// the roles of Tutorial. Writers and Commit apply.
	Application trial.Commands `yaml:"application,omitempty"`
	// Measure has what the agents of a local cluster use read before and after the run.
	Measure bool `yaml:"measure,omitempty"`
	// Length is how long the clients write at least; a longer schedule extends it.
	Length   time.Duration `yaml:"length,omitempty"`
	Workload Workload      `yaml:"workload,omitempty"`
	Schedule []Event       `yaml:"schedule"`
	Expect   Expect        `yaml:"expect,omitempty"`
	// Proxies are the proxies that the runner opens in a user's own cluster, so that
	// links through them can be interrupted.
	Proxies []Proxy `yaml:"proxies,omitempty"`
}

// Workload is what the clients do. Zero values mean the workload's defaults.
type Workload struct {
	Clients   int            `yaml:"clients,omitempty"`
	Pace      time.Duration  `yaml:"pace,omitempty"`
	LargeRows int            `yaml:"large_rows,omitempty"`
	Rates     workload.Rates `yaml:"rates,omitempty"`
	// None: there are no clients.
	None bool `yaml:"none,omitempty"`
}

// Event is a fault with its time.
type Event struct {
	// At is when it is made, counted from the start of the run, or from the event in
	// After.
	At time.Duration `yaml:"at,omitempty"`
	// After is an event that must have happened first, such as recovery.started, or "step
	// subscribe" for the journal entry at the beginning of a step.
	After string `yaml:"after,omitempty"`
	// For is how long it is in force; 0 until the end of the run.
	For time.Duration `yaml:"for,omitempty"`
	// Until is an event that ends it before For is over.
	Until string `yaml:"until,omitempty"`
	// AwaitWrites keeps it in force after For, until the other faults are over and the clients of Primary write again.
	// If they do not, that is a violation.
	AwaitWrites bool `yaml:"await_writes,omitempty"`

	fault.Fault `yaml:",inline"`
}

// Proxy is an address of the runner that leads to a server.
type Proxy struct {
	// Name is its name in faults: as the node of link faults.
	Name     string `yaml:"name"`
	Listen   string `yaml:"listen"`
	Upstream string `yaml:"upstream"`
}

// The sizes of local clusters.
const (
	MinNodes = 3
	MaxNodes = 5
)

// NodeNames returns the nodes of a local cluster of that size.
func NodeNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("n%d", i+1)
	}
	return names
}

// Role represents a node that is known only after an event.
type Role string

// The roles, known after the event in After: the recovery's source, a laggard, the node
// whose agent acts, and the lost one.
const (
	Source  Role = "@source"
	Laggard Role = "@laggard"
	Actor   Role = "@actor"
	Victim  Role = "@lost"
)

func roles() []string {
	return []string{string(Source), string(Laggard), string(Actor), string(Victim)}
}

// IsRole reports whether a name is a role.
func IsRole(name string) bool { return slices.Contains(roles(), name) }

// LinkOf returns the link that leads through a proxy, according to the first fault of it.
func (s *Scenario) LinkOf(proxy string) fault.Layer {
	for _, e := range s.Schedule {
		if e.Node == proxy && e.Link != "" {
			return e.Link
		}
	}
	return ""
}

// Faults returns the kinds of the schedule, in its order.
func (s *Scenario) Faults() []string {
	kinds := make([]string, 0, len(s.Schedule))
	for _, e := range s.Schedule {
		kinds = append(kinds, string(e.Kind))
	}
	return kinds
}
