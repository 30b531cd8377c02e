package detector

import "healer/events"

// Kind says what a condition implies about whether a node is up.
type Kind string

// The kinds of evidence.
const (
	// Positive evidence shows that the server is down: its host responded, for example by refusing the connection.
	Positive Kind = "positive"
	// Silent evidence is the lack of an answer. It counts only after it has lasted for some time.
	Silent Kind = "silent"
	// Refuting evidence shows that the server is up: it answered, even if only with an error.
	Refuting Kind = "refuting"
	// Neutral evidence says nothing about the server.
	Neutral Kind = "neutral"
)

// Condition is what an observer found when it probed a node, or what an agent
// concluded from the evidence of all observers. It is a stable code, used between
// agents and in events.
type Condition string

// The conditions that one observer finds. The table below gives each its meaning.
const (
	Answered           Condition = "answered"
	PostmasterGone     Condition = "postmaster_gone"
	Refused            Condition = "refused"
	EOF                Condition = "eof"
	HostSilent         Condition = "host_silent"
	Unreachable        Condition = "unreachable"
	Hung               Condition = "hung"
	StartingUp         Condition = "starting_up"
	NoPrimary          Condition = "no_primary"
	TooManyConnections Condition = "too_many_connections"
	AuthRefused        Condition = "auth_refused"
	ServerError        Condition = "server_error"
	Leaving            Condition = "leaving"
	Unclassified       Condition = "unclassified"
)

// The conditions that follow from the evidence of several observers, from this
// agent's own state, or from an operator's order.
const (
	AgentGone   Condition = "agent_gone"
	Partitioned Condition = "partitioned"
	Minority    Condition = "minority"
	Resumed     Condition = "resumed"
	NoWitness   Condition = "no_witness"
	Maintained  Condition = "maintenance"
	Flapping    Condition = "flapping"
)

// Meaning is one row of the table of conditions.
type Meaning struct {
	Condition Condition
	// Kind is the condition's meaning as evidence. Conditions that an agent derives, rather than observes, are Neutral.
	Kind     Kind
	Severity events.Severity
	// Finding is set if the condition is reported to the operator even while the node is up.
	Finding bool
	// Text completes the sentence "the observer saw that ...".
	Text string
	// Leads describes the consequence of the condition.
	Leads string
}

// Conditions returns the table of all conditions, strongest evidence first. A verdict names the first one that applies.
func Conditions() []Meaning {
	const (
		atOnce  = "failed, as soon as a majority of the configured members say so and nobody has an answer"
		lasting = "suspected after three quarters of detection.silent_after; failed when a majority of the configured members had no answer for all of it"
		lives   = "up: any answer refutes the accusations of others; the status shows the condition"
	)
	return []Meaning{
		{PostmasterGone, Positive, events.Critical, false, "its open session ended and a new one was refused", atOnce},
		{Refused, Positive, events.Critical, false, "connections are refused", atOnce},
		{StartingUp, Silent, events.Warning, false, "the server is starting up, shutting down or in crash recovery (57P03)", lasting},
		{NoPrimary, Silent, events.Critical, false, "only a standby answers, and no primary", lasting},
		{EOF, Silent, events.Warning, false, "the session ended without an error message", "the agent connects again at once, and judges by the result"},
		{Hung, Silent, events.Critical, false, "the server takes connections but does not answer", lasting},
		{HostSilent, Silent, events.Critical, false, "the host does not answer", lasting},
		{Unreachable, Silent, events.Critical, false, "there is no route to the host", lasting},
		{TooManyConnections, Refuting, events.Warning, true, "the server has no connection left for the probe (53300)", lives},
		{AuthRefused, Refuting, events.Warning, true, "the server does not let the probe log in (28xxx)", lives},
		{ServerError, Refuting, events.Warning, true, "the server answered the probe with an error", lives},
		{Answered, Refuting, events.Info, false, "the server answers", "up"},
		{Leaving, Neutral, events.Info, false, "the node's own agent announced a planned stop", "left, which is no failure; if the server still runs ten seconds later it is watched again; an agent whose server stopped first announces nothing"},
		{AgentGone, Neutral, events.Warning, true, "the node's healer agent is gone", "no loss by itself: the server's answers count; after three seconds beside a healthy server the node is unwatched (node.unwatched)"},
		{Partitioned, Neutral, events.Warning, true, "some members reach the server and others do not", "up: one member's answer refutes the accusations of the others"},
		{Minority, Neutral, events.Critical, true, "this agent is in contact with too few members to judge", "suspected; this agent abstains until it is in contact with a majority of the configured members: start the others"},
		{Resumed, Neutral, events.Warning, true, "this agent was paused, and waits for new reports before it judges", "suspected; this agent abstains until all earlier reports have expired"},
		{NoWitness, Neutral, events.Warning, true, "the cluster has two members and no witness", "advice only: plans are shown and not run, unless detection.quorum is half"},
		{Maintained, Neutral, events.Info, true, "an operator has suspended the verdicts about the node", "suspected at most, without an event, until the maintenance ends"},
		{Flapping, Neutral, events.Warning, true, "the node fails again and again", "failed until it has answered without a break for the hold-down, which doubles with each failure (node.flapping)"},
		{Unclassified, Neutral, events.Warning, true, "the probe failed for a reason that says nothing about the server", "nothing; the status shows the condition"},
	}
}

// table is Conditions by code, with each row's rank.
type table map[Condition]rankedMeaning

type rankedMeaning struct {
	Meaning
	rank int
}

func newTable() table {
	t := table{}
	for i, m := range Conditions() {
		t[m.Condition] = rankedMeaning{m, i}
	}
	return t
}

// kind returns the Kind of a piece of evidence according to this agent's table. A condition that only a newer agent knows keeps
// the Kind that its observer gave it.
func (t table) kind(e Evidence) Kind {
	if m, ok := t[e.Condition]; ok {
		return m.Kind
	}
	switch e.Kind {
	case Positive, Silent, Refuting:
		return e.Kind
	default:
		return Neutral
	}
}

// rank orders conditions by strength; unknown ones come last.
func (t table) rank(c Condition) int {
	if m, ok := t[c]; ok {
		return m.rank
	}
	return len(t)
}

// text describes c, or is its code when it is not in the table.
func (t table) text(c Condition) string {
	if m, ok := t[c]; ok {
		return m.Text
	}
	return string(c)
}
