package detector

import (
	"slices"
	"strconv"
	"time"

	"healer/topology"
)

// Life is the state of a node according to a verdict.
type Life string

// The states, in their usual order: unknown, up, suspected, failed or left, returning, and up again.
const (
	// LifeUnknown: nobody has had an answer from it since this agent started.
	LifeUnknown Life = "unknown"
	// LifeUp: it answers.
	LifeUp Life = "up"
	// LifeSuspected: a member accuses it, and no answer came since.
	LifeSuspected Life = "suspected"
	// LifeFailed: a majority of the configured members accuse it and nobody
	// has an answer.
	LifeFailed Life = "failed"
	// LifeLeft: its own agent announced a planned leave.
	LifeLeft Life = "left"
	// LifeReturning: it failed, answers again and is not held down, and waits for
	// Admit.
	LifeReturning Life = "returning"
)

// Verdict is what this agent concludes about one node, with the evidence for it.
type Verdict struct {
	Node string `json:"node"`
	Life Life   `json:"life"`
	// Reason is for a person: who saw what, and what is missing.
	Reason string `json:"reason"`
	// Condition is the strongest condition in the evidence that led to the verdict.
	Condition Condition `json:"condition,omitempty"`
	// Abstained is set when the accusations suffice but this agent may not judge:
	// it hears too few members, or nobody has seen the node alive and the grace
	// after the start is not over.
	Abstained bool `json:"abstained,omitempty"`
	// Findings are conditions to report even if the node is up.
	Findings []Condition `json:"findings,omitempty"`
	// Evidence is the fresh evidence about the node, sorted by observer.
	Evidence []Evidence `json:"evidence"`
	// Incarnation identifies the server instance, and is the same on all agents; see the function Incarnation. While the node
	// is failed or returning, it is that of the lost instance.
	Incarnation string `json:"incarnation"`
	Episode     uint64 `json:"episode"`
	// Identity is the node's last known one; while it is failed or returning, the
	// identity that was lost.
	Identity topology.Identity `json:"identity,omitzero"`
	// Maintained is set while an operator has suspended the verdicts about the
	// node.
	Maintained bool `json:"maintenance,omitempty"`
	// Unwatched is set if the node's server is up but its agent has been down for a while. AgentSince is when the node's latest
	// agent started, in µs since 1970; 0 if unknown.
	Unwatched  bool  `json:"unwatched,omitempty"`
	AgentSince int64 `json:"agent_since,omitempty"`
	// Open is set from the node's failure until it is admitted, whatever its Life. An agent that was restarted in between
	// remembers the failure, but judges anew whether the node is up.
	Open bool `json:"-"`
	// Failures are the failures within the flap window. With Rules.FlapAfter or more, the node is flapping: it must answer
	// continuously for HoldDown before it may rejoin, and Held is set until it has.
	Failures []time.Time   `json:"failures,omitempty"`
	HoldDown time.Duration `json:"hold_down,omitempty"`
	Held     bool          `json:"held,omitempty"`
	// At is when this agent reached the verdict.
	At time.Time `json:"at"`
}

// Prior returns what this agent remembers about the node across its own restart.
func (v Verdict) Prior() Prior {
	return Prior{Identity: v.Identity, Episode: v.Episode, Failed: v.Open, Failures: v.Failures}
}

// Incarnation returns the name of one uninterrupted period of a node being up: the postmaster's start time in
// µs (base 36), a dot, and the episode. A postmaster that was declared lost and comes back without a restart
// has the same start time, but a new episode.
func Incarnation(id topology.Identity, episode uint64) string {
	return strconv.FormatInt(id.StartedAt, 36) + "." + strconv.FormatUint(episode, 10)
}

// same reports whether two verdicts conclude the same, whatever the evidence.
func (v Verdict) same(w Verdict) bool {
	return v.Life == w.Life && v.Incarnation == w.Incarnation && v.Condition == w.Condition &&
		v.Abstained == w.Abstained && v.Unwatched == w.Unwatched && v.HoldDown == w.HoldDown && v.Held == w.Held &&
		slices.Equal(v.Findings, w.Findings)
}
