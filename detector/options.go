package detector

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"healer/topology"
)

// Quorum says how many members must accuse a node for it to be declared failed.
type Quorum string

// The quorums.
const (
	// QuorumMajority needs more than half of the configured members.
	QuorumMajority Quorum = "majority"
	// QuorumHalf needs only half of them when the evidence is positive.
	QuorumHalf Quorum = "half"
)

// Rules configure the Judge.
type Rules struct {
	Quorum Quorum
	// SilentAfter is how long silence must last to count as an accusation.
	SilentAfter time.Duration
	// SuspectAfter is how long silence must last to make a node suspected.
	SuspectAfter time.Duration
	// EvidenceTTL is how long evidence counts unless it is refreshed.
	EvidenceTTL time.Duration
	// StartupGrace is how long after the agent's start a node that was never seen up cannot be declared failed.
	StartupGrace time.Duration
	// FailoverGrace is how long a node must have been unreachable for everybody before it is declared failed, to give it time
	// to fail over to its own standby. Zero means no delay.
	FailoverGrace time.Duration
	// RefuteWithin is how soon a member must get a new answer from a node, after enough members began to accuse
	// it, in order to refute them. The limit is needed because an agent that dies with its server leaves behind
	// a last answer from before the failure.
	RefuteWithin time.Duration
	// Witnesses are members without a server: they probe and vote.
	Witnesses []string
	// A node is flapping after FlapAfter failures within FlapWindow. It may then rejoin only after answering continuously for
	// HoldDown, which doubles with each further failure up to HoldDownMax.
	FlapAfter             int
	FlapWindow            time.Duration
	HoldDown, HoldDownMax time.Duration
	// PauseAfter is how long this agent may be without any input or evaluation
	// before it concludes that it was paused. It is longer than the interval
	// between evaluations.
	PauseAfter time.Duration
	// UnwatchedAfter is how long a node's agent must be down, while its server is up, for the node to be reported as unwatched.
	UnwatchedAfter time.Duration
	// LeaveGrace is how long a server may keep answering after its agent announced a planned stop, and still
	// have its shutdown count as planned.
	LeaveGrace time.Duration
	// Fixed are the limits that do not grow with the round trips.
	Fixed Fixed
}

// Timing is how often and how long the Detector probes.
type Timing struct {
	// ProbeInterval is the time between two probes of a node, and between two
	// refreshes of the evidence that this agent sends.
	ProbeInterval time.Duration
	// ProbeTimeout is how long a node may take to answer before the probe
	// counts as unanswered. The probe itself goes on: see ProbeAbandon.
	ProbeTimeout time.Duration
	// ProbeAbandon is how long to wait for an unanswered probe before its session is abandoned for a new one. While the server
	// accepts connections without answering, it doubles up to ten times its value, because each abandoned connection adds to
	// the load of a hung server.
	ProbeAbandon time.Duration
}

// Prior is what an agent remembers about a node across its own restart.
type Prior struct {
	Identity topology.Identity `json:"identity,omitzero"`
	Episode  uint64            `json:"episode"`
	// Failed is set if the node failed in this episode and has not rejoined. Identity is then that of the lost server.
	Failed bool `json:"failed,omitempty"`
	// Failures are the times of the node's latest failures, used to detect flapping.
	Failures []time.Time `json:"failures,omitempty"`
}

// Equal reports whether two Priors are the same.
func (p Prior) Equal(o Prior) bool {
	return p.Identity == o.Identity && p.Episode == o.Episode && p.Failed == o.Failed && slices.EqualFunc(p.Failures, o.Failures, time.Time.Equal)
}

// Options configure a Detector. Zero durations take their defaults.
type Options struct {
	// Self is the name of this agent's own node, one of Members, or of this
	// witness, one of Rules.Witnesses.
	Self string
	// Members are the names of all configured nodes.
	Members []string
	// Probers has one prober for each member, Self included.
	Probers map[string]Prober
	Gossip  Gossip
	Rules   Rules
	Timing  Timing
	// Prior is what was kept from before a restart; may be nil.
	Prior map[string]Prior
	// Suspended returns the nodes under maintenance; nil means none ever is. It is
	// called often and answers from memory.
	Suspended func() map[string]Suspension
	// OnAgents is called when the result of Agents has changed; may be nil. It must
	// not block.
	OnAgents func()
	// Log is required.
	Log *slog.Logger
	// Now is the clock; nil means time.Now.
	Now func() time.Time
}

// DefaultRules are the rules for a local network.
func DefaultRules() Rules {
	return Rules{
		Quorum: QuorumMajority, SilentAfter: time.Second, SuspectAfter: 750 * time.Millisecond,
		EvidenceTTL: 1500 * time.Millisecond, StartupGrace: 10 * time.Second,
		RefuteWithin: 300 * time.Millisecond, LeaveGrace: 10 * time.Second,
		FlapAfter: 3, FlapWindow: 10 * time.Minute, HoldDown: 5 * time.Second, HoldDownMax: 2 * time.Minute,
		PauseAfter: 600 * time.Millisecond, UnwatchedAfter: 3 * time.Second,
	}
}

// DefaultTiming is the timing for a local network.
func DefaultTiming() Timing {
	return Timing{
		ProbeInterval: 300 * time.Millisecond, ProbeTimeout: 500 * time.Millisecond,
		ProbeAbandon: 3 * time.Second,
	}
}

// withDefaults returns the rules with defaults in place of the values that are not set.
func (r Rules) withDefaults() Rules {
	def := DefaultRules()
	r.SuspectAfter = cmp.Or(r.SuspectAfter, r.SilentAfter*3/4)
	return Rules{
		Quorum:       cmp.Or(r.Quorum, def.Quorum),
		SilentAfter:  cmp.Or(r.SilentAfter, def.SilentAfter),
		SuspectAfter: cmp.Or(r.SuspectAfter, def.SuspectAfter),
		EvidenceTTL:  cmp.Or(r.EvidenceTTL, def.EvidenceTTL),
		StartupGrace: cmp.Or(r.StartupGrace, def.StartupGrace),
		RefuteWithin: cmp.Or(r.RefuteWithin, def.RefuteWithin),
		LeaveGrace:   cmp.Or(r.LeaveGrace, def.LeaveGrace),
		Witnesses:    r.Witnesses, FailoverGrace: r.FailoverGrace, Fixed: r.Fixed,
		FlapAfter: cmp.Or(r.FlapAfter, def.FlapAfter), FlapWindow: cmp.Or(r.FlapWindow, def.FlapWindow),
		HoldDown: cmp.Or(r.HoldDown, def.HoldDown), HoldDownMax: cmp.Or(r.HoldDownMax, def.HoldDownMax),
		PauseAfter:     cmp.Or(r.PauseAfter, def.PauseAfter),
		UnwatchedAfter: cmp.Or(r.UnwatchedAfter, def.UnwatchedAfter),
	}
}

// withDefaults returns the timing with defaults in place of the values that are not set.
func (t Timing) withDefaults() Timing {
	def := DefaultTiming()
	return Timing{
		ProbeInterval: cmp.Or(t.ProbeInterval, def.ProbeInterval),
		ProbeTimeout:  cmp.Or(t.ProbeTimeout, def.ProbeTimeout),
		ProbeAbandon:  cmp.Or(t.ProbeAbandon, def.ProbeAbandon),
	}
}

// validate returns the first thing that makes the options unusable.
func (o Options) validate() error {
	if o.Gossip == nil || o.Log == nil {
		return fmt.Errorf("bug in the calling Go program: detector.Options needs both Gossip and Log")
	}
	voters := slices.Concat(o.Members, o.Rules.Witnesses)
	if !slices.Contains(voters, o.Self) {
		return fmt.Errorf("detector: this agent's name %q is not one of the cluster's nodes and witnesses %v", o.Self, voters)
	}
	for i, m := range voters {
		if slices.Contains(voters[:i], m) {
			return fmt.Errorf("detector: %q is named twice among the cluster's nodes and witnesses: give each its own name", m)
		}
		if i < len(o.Members) && o.Probers[m] == nil {
			return fmt.Errorf("bug in the calling Go program: detector.Options.Probers has no entry for node %q, so its server cannot be checked", m)
		}
	}
	r, t := o.Rules.withDefaults(), o.Timing.withDefaults()
	if r.Quorum != QuorumMajority && r.Quorum != QuorumHalf {
		return fmt.Errorf("detector: %q is not a valid quorum for declaring a node failed: use %q or %q", r.Quorum, QuorumMajority, QuorumHalf)
	}
	// A probe that times out refreshes its evidence only after the timeout;
	// were the evidence to expire sooner, a slow server would have none.
	if r.EvidenceTTL <= t.ProbeInterval+t.ProbeTimeout {
		return fmt.Errorf("detector: a health check's result expires after %s (evidence_ttl), but the next result can take up to %s to arrive: raise evidence_ttl, or lower probe_interval or probe_timeout",
			r.EvidenceTTL, t.ProbeInterval+t.ProbeTimeout)
	}
	return nil
}
