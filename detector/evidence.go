package detector

import (
	"time"

	"healer/topology"
)

// Evidence is what one observer found when it probed one node. Agents exchange these values. For the same observer and node,
// evidence with a greater Seq replaces earlier evidence, whatever the order of arrival.
type Evidence struct {
	// Observer is the member that probed, Subject the node that it probed.
	Observer string `json:"observer"`
	Subject  string `json:"subject"`
	// Seq increases with each piece of evidence from an observer, even across its restarts.
	Seq       uint64    `json:"seq"`
	Kind      Kind      `json:"kind"`
	Condition Condition `json:"condition"`
	// Detail is the error that the observer got; at most MaxDetail bytes.
	Detail string `json:"detail,omitempty"`
	// Lasted is how long the observer has been probing the subject without an answer, by its own monotonic clock. Time during
	// which the observer's process was stalled is not counted.
	Lasted time.Duration `json:"lasted,omitempty"`
	// Held is for how long the observer has held positive evidence without a
	// break; zero when its evidence is of another kind.
	Held time.Duration `json:"held,omitempty"`
	// Age is how old the evidence was when it was sent, so that evidence forwarded by a third agent does not count as fresh.
	Age time.Duration `json:"age,omitempty"`
	// Identity is what the observer itself last read from the subject.
	Identity topology.Identity `json:"identity,omitzero"`
	// IdentityAge is how long before this piece the observer read Identity.
	IdentityAge time.Duration `json:"identity_age,omitempty"`
	// Episode increases each time that the subject comes back after a failure or a planned stop. The highest
	// value from any observer applies.
	Episode uint64 `json:"episode,omitempty"`
	// AgentSince is when the observer started, in µs since 1970; only in evidence
	// about its own node.
	AgentSince int64 `json:"agent_since,omitempty"`
	// HoldDown is how long the subject must answer continuously before it may rejoin, based on the failures
	// that this observer has counted.
	HoldDown time.Duration `json:"hold_down,omitempty"`
	// Failed is the identity of the server that was lost. It is set while the observer believes that the subject failed in
	// Episode and has not been admitted since.
	Failed *topology.Identity `json:"failed,omitempty"`
	// RoundTrip is how long the subject usually takes to answer the observer. It determines how long silence must last, and how
	// long this evidence stays valid.
	RoundTrip RoundTrip `json:"rtt,omitzero"`
}

// MaxDetail bounds Evidence.Detail, so that messages stay small.
const MaxDetail = 160

// Finding is the outcome of one probe. The Judge turns it into Evidence.
type Finding struct {
	Condition Condition
	Detail    string
	// Identity is what the probe read; zero when it read nothing.
	Identity topology.Identity
	// Silent is how long there has been no answer, not counting time during which the prober's process was stalled. If it is
	// zero, the Judge counts from the first report.
	Silent time.Duration
	// Asked is set if another member's accusation triggered this probe. That member is waiting for the outcome,
	// even if it is unchanged.
	Asked bool
	// RoundTrip is what the probes up to this one have measured.
	RoundTrip RoundTrip
}

// record is a piece of evidence with the local time it dates from.
type record struct {
	Evidence
	at time.Time
}

// goneSince is when the observer first saw that the observed node is gone, in local time; only for positive evidence.
func (r record) goneSince() time.Time { return r.at.Add(-r.Held) }

// lastAnswer returns when the observer last had an answer, in local time.
func (r record) lastAnswer() time.Time { return r.at.Add(-r.Lasted) }

// accusesSince returns when the observer began to accuse the observed node, in local time.
func (r record) accusesSince() time.Time {
	if r.Kind == Positive {
		return r.goneSince()
	}
	return r.lastAnswer()
}

// accuses reports whether the evidence is Positive or Silent.
func (e Evidence) accuses() bool { return e.Kind == Positive || e.Kind == Silent }

// repeats reports whether the evidence says the same as the older evidence.
func (e Evidence) repeats(old Evidence) bool {
	return e.Condition == old.Condition && e.Identity == old.Identity && e.Episode == old.Episode &&
		e.HoldDown == old.HoldDown && (e.Failed == nil) == (old.Failed == nil) &&
		(e.Failed == nil || *e.Failed == *old.Failed)
}

// identityAt is when the observer last read the observed node's identity, in local time.
func (r record) identityAt() time.Time { return r.at.Add(-r.IdentityAge) }

// truncate cuts s to at most n bytes without splitting a character.
func truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for n > 0 && s[n]&0xC0 == 0x80 {
		n--
	}
	return s[:n]
}
