package config

import "time"

// Quorum is how many members must accuse a node before it has failed.
type Quorum string

// The quorums. Destructive actions always need the majority.
const (
	// QuorumMajority needs more than half of the configured members.
	QuorumMajority Quorum = "majority"
	// QuorumHalf needs only half of them when the evidence is positive:
	// connections refused, not merely unanswered.
	QuorumHalf Quorum = "half"
)

// Detection tunes how soon a node is judged failed. A wrong verdict pauses
// replication from that node and does nothing else.
type Detection struct {
	// ProbeInterval is the time between two SQL probes of one node; default
	// 300ms.
	ProbeInterval time.Duration
	// ProbeTimeout bounds one SQL probe; default 500ms.
	ProbeTimeout time.Duration
	// SilentAfter is how long a node must answer nothing at all before its
	// silence counts as evidence; default 1s.
	SilentAfter time.Duration
	// EvidenceTTL is how long a member's report counts unless it is renewed;
	// default 1.5s. It is longer than ProbeInterval and ProbeTimeout together,
	// or the reports of slow probes would expire between two of them.
	EvidenceTTL time.Duration
	// StartupGrace is how long after its own start an agent declares no node
	// failed that it has never seen alive; default 10s.
	StartupGrace time.Duration
	// FailoverGrace is how long a node may be without an answer while it fails over to a
	// standby of its own; default 0s.
	FailoverGrace time.Duration
	// Quorum is how many members must report evidence; default majority.
	Quorum Quorum
	// FlapAfter failures (default 3) within FlapWindow (10m) make a node flap. It
	// is then taken back only when it has answered without a break for HoldDown
	// (5s), which doubles with each further failure up to HoldDownMax (2m).
	FlapAfter   int
	FlapWindow  time.Duration
	HoldDown    time.Duration
	HoldDownMax time.Duration
	Gossip      Gossip
	// Fixed are the timeouts that the file sets.
	Fixed FixedTimeouts
}

// FixedTimeouts says which timeouts of Detection apply as they are. The others are the least that
// applies: agents raise them to fit the round trips that they measure.
type FixedTimeouts struct {
	ProbeTimeout, SilentAfter, EvidenceTTL bool
}

// Gossip tunes the membership protocol, which raises suspicion.
type Gossip struct {
	// ProbeInterval is the time between two probes of members; default 500ms.
	ProbeInterval time.Duration
	// ProbeTimeout bounds one such probe; default 100ms.
	ProbeTimeout time.Duration
	// Interval is the time between two rounds of gossip; default 200ms.
	Interval time.Duration
}
