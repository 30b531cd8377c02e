package config

import (
	"time"

	"healer/topology"
)

// Engine is the replication engine that makes the nodes a mesh.
type Engine string

// The engines of this release.
const (
	// EngineAuto is the engine that the nodes' catalogs show.
	EngineAuto Engine = "auto"
	// EngineNative is PostgreSQL's own logical replication with
	// origin = none, 16 and later.
	EngineNative Engine = "native"
	// EnginePglogical is the extension pglogical 2.4, on PostgreSQL 15 and later.
	EnginePglogical Engine = "pglogical"
	// EngineSpock is pgEdge's extension Spock, 5 and 6.
	EngineSpock Engine = "spock"
)

// Mode says how much an agent may do by itself.
type Mode string

// The modes, from the least to the most active.
const (
	// ModeObserve detects, reports and shows its plans; it runs none.
	ModeObserve Mode = "observe"
	// ModeAdvise runs the plans that an operator has approved.
	ModeAdvise Mode = "advise"
	// ModeAuto runs its plans by itself.
	ModeAuto Mode = "auto"
)

// Config is a cluster's file as it was read, with every default filled in.
type Config struct {
	// Cluster names the cluster in events, subjects and gossip.
	Cluster string
	// Engine is how the nodes replicate; default auto.
	Engine Engine
	// Mode is what the agents may do by themselves; default auto.
	Mode Mode
	// Profile has changed some of the defaults; it is empty if the file names none.
	Profile Profile
	// Writers are the nodes on which clients may write; empty if the file does not say, which means all.
	Writers Writers
	// Commit says when a commit is acknowledged; empty if the file does not say, which means local.
	Commit Commit
	// Nodes are the members in the order of the file. Agents need two at least.
	Nodes []Node
	// Witnesses probe and vote like the agents of nodes, but have no PostgreSQL.
	Witnesses []Witness

	// Secrets is the absolute path of a directory whose files are the defaults of API, NATS and Gossip.
	Secrets   string
	API       API
	NATS      NATS
	Gossip    GossipAccess
	Detection Detection
	Recovery  Recovery
	Keeper    Keeper
	Slots     Slots
	History   History
	// Verification compares rows while nothing is lost.
	Verification Verification
	Repairs      Repairs
	Links        Links
	Schema       Schema
	Roles        Roles
	// ByColumn lists the tables in which each column takes the value of the last write that changed it.
	ByColumn []topology.TableName
	// Duplicates is empty if the file does not say; then Merge decides. Merge lists the tables in which two rows with
	// one unique value are always one thing.
	Duplicates Duplicates
	Merge      []topology.TableName
	Primary    Primary
	// Hooks are run by one of the agents when something happens.
	Hooks []Hook
}

// GossipAccess says who may gossip.
type GossipAccess struct {
	// Keys is the absolute name of the file with the keys that gossip is
	// encrypted with; empty leaves gossip unencrypted.
	Keys string
}

// Defaults returns a config with every default, and neither cluster nor nodes.
func Defaults() Config {
	return Config{
		Engine: EngineAuto,
		Mode:   ModeAuto,
		Detection: Detection{
			ProbeInterval: 300 * time.Millisecond,
			ProbeTimeout:  500 * time.Millisecond,
			SilentAfter:   time.Second,
			EvidenceTTL:   1500 * time.Millisecond,
			StartupGrace:  10 * time.Second,
			Quorum:        QuorumMajority,
			FlapAfter:     3,
			FlapWindow:    10 * time.Minute,
			HoldDown:      5 * time.Second,
			HoldDownMax:   2 * time.Minute,
			Gossip: Gossip{
				ProbeInterval: 500 * time.Millisecond,
				ProbeTimeout:  100 * time.Millisecond,
				Interval:      200 * time.Millisecond,
			},
		},
		Verification: Verification{Mode: VerifyOff, Repair: ReportRows, Interval: 10 * time.Second},
		Recovery: Recovery{
			Conflicts:        LastUpdateWins,
			Fallback:         RefuseGap,
			DDL:              StopAtDDL,
			Readmit:          ReadmitByHand,
			Rebuild:          ReadmitByHand,
			RebuildAfter:     30 * time.Second,
			DrainTimeout:     10 * time.Second,
			StepTimeout:      2 * time.Minute,
			SubscribeTimeout: 2 * time.Hour,
			VerifyTimeout:    time.Hour,
		},
		Repairs: Repairs{HoldAbovePercent: 25, Keep: 30 * 24 * time.Hour, MaxBytes: 1 << 30},
		Primary: Primary{Drain: 3 * time.Second},
		Keeper:  Keeper{Interval: 200 * time.Millisecond},
		Slots:   Slots{WarnBytes: 1 << 30, ReleaseAfter: time.Hour},
		History: History{Keep: time.Hour, MaxBytes: 256 << 20},
	}
}
