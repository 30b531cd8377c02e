package detector

import (
	"maps"
	"slices"
	"time"

	"healer/topology"
)

// Judge turns evidence and time into verdicts. It is pure: the same calls give
// the same verdicts, and the order or repetition of evidence changes nothing.
// It is not safe for concurrent use.
type Judge struct {
	self string
	// members are the nodes, voters all that probe: the nodes and the witnesses.
	members, voters []string
	rules           Rules
	table           table
	started         time.Time
	seq             uint64
	// last is the latest time this agent was given, resumedAt the end of its
	// last pause.
	last, resumedAt time.Time
	// suspended are the nodes under maintenance.
	suspended map[string]Suspension
	nodes     map[string]*node
	// heard is when each member last sent this agent a message.
	heard map[string]time.Time
	// agents are the running agents according to gossip; nil until its first report. known are the agents that
	// have ever been seen running.
	agents, known map[string]bool
	// gone is when each member's agent was last found to be gone.
	gone map[string]time.Time
	// changed is set when something has arrived that may change a verdict.
	changed bool
}

// node is what the Judge holds about one observed node.
type node struct {
	name string
	// records has the newest evidence of each observer, this agent included.
	records map[string]record
	prior   topology.Identity
	seen    bool

	// Own observation: the last identity read and when, since when there was
	// no live answer, and when the last probe ended.
	ownIdentity topology.Identity
	identityAt  time.Time
	silentSince time.Time
	goneSince   time.Time // since when the evidence was positive
	probedAt    time.Time

	episode uint64
	// open is set if the node failed in this episode and has not been admitted since. lost is then the identity that failed,
	// and openedAt when this agent declared or learned of the failure.
	open     bool
	lost     topology.Identity
	openedAt time.Time
	// left is set if the node's agent has announced a planned stop, in the episode leftIn.
	left   bool
	leftIn uint64
	// outlived is the Seq of an announced stop after which the server kept running.
	outlived uint64

	// failures are the failures within the flap window. stableSince is when the node began to answer without being accused.
	// answered is set if it has answered since its last failure.
	failures    []time.Time
	stableSince time.Time
	answered    bool

	// missing is when the node's agent disappeared. unwatched is set once it has been missing for a while.
	missing   time.Time
	unwatched bool

	urgent  bool
	verdict Verdict
	// alarm is set if a member has begun to accuse the node since the last call of Alarms.
	alarm bool
	// doubts are the members whose answers keep it from being judged failed.
	doubts []Doubt
}

// NewJudge makes the judge of self, a member or a witness, which began to watch
// the members at now.
func NewJudge(self string, members []string, rules Rules, prior map[string]Prior, now time.Time) *Judge {
	j := &Judge{
		self: self, members: slices.Sorted(slices.Values(members)), rules: rules.withDefaults(),
		table: newTable(), started: now, last: now,
		// The first number comes from the clock, so that it is greater than those
		// from before a restart; Merge corrects it when the clock went back.
		seq:   uint64(max(now.UnixMicro(), 1)),
		nodes: map[string]*node{}, heard: map[string]time.Time{}, known: map[string]bool{}, gone: map[string]time.Time{},
	}
	j.voters = slices.Sorted(slices.Values(slices.Concat(j.members, rules.Witnesses)))
	for _, m := range j.members {
		p := prior[m]
		n := &node{
			name: m, records: map[string]record{}, prior: p.Identity, episode: p.Episode,
			failures: slices.Clone(p.Failures),
		}
		// The earlier failure is remembered, but whether the node is still down is judged anew.
		if p.Failed {
			n.open, n.lost, n.openedAt = true, p.Identity, now
		}
		n.verdict = Verdict{
			Node: m, Life: LifeUnknown, Reason: "no probe results yet", At: now,
			Episode: p.Episode, Identity: p.Identity, Open: p.Failed, Incarnation: Incarnation(p.Identity, p.Episode),
		}
		j.nodes[m] = n
	}
	return j
}

// Report takes the outcome of this agent's own probe of the node named subject.
func (j *Judge) Report(subject string, f Finding, now time.Time) {
	j.advance(now)
	n, ok := j.nodes[subject]
	if !ok {
		return
	}
	if f.Identity.Known() {
		n.ownIdentity, n.identityAt = f.Identity, now
	}
	e := Evidence{
		Observer: j.self, Subject: subject, Condition: f.Condition,
		Detail: truncate(f.Detail, MaxDetail), Identity: n.ownIdentity, RoundTrip: f.RoundTrip,
	}
	if e.Identity.Known() {
		e.IdentityAge = now.Sub(n.identityAt)
	}
	e.Kind = j.table.kind(e)
	n.trackSilence(e.Kind, now, j.rules.forRoundTrip(e.RoundTrip).EvidenceTTL)
	if e.Kind == Silent && f.Silent > 0 {
		n.silentSince = now.Add(-f.Silent)
	}
	if !n.silentSince.IsZero() {
		e.Lasted = now.Sub(n.silentSince)
	}
	if !n.goneSince.IsZero() {
		e.Held = now.Sub(n.goneSince)
	}
	old, had := n.records[j.self]
	nowCounts := e.Kind == Silent && !j.silenceCounts(old.Evidence) && j.silenceCounts(e)
	n.urgent = n.urgent || !had || old.Condition != e.Condition || old.Identity != e.Identity || nowCounts || f.Asked
	j.changed = j.changed || n.urgent || e.accuses()
	j.storeOwn(n, e, now)
}

// trackSilence updates the time since which the node has not answered. After a break in the probes, such as a pause of this
// process, the count restarts, because the node's state during the break is unknown.
func (n *node) trackSilence(k Kind, now time.Time, ttl time.Duration) {
	switch {
	case k == Refuting || k == Neutral:
		n.silentSince = time.Time{}
	case n.silentSince.IsZero() || now.Sub(n.probedAt) > ttl:
		n.silentSince = now
	}
	switch {
	case k != Positive:
		n.goneSince = time.Time{}
	case n.goneSince.IsZero() || now.Sub(n.probedAt) > ttl:
		n.goneSince = now
	}
	n.probedAt = now
}

// storeOwn stores what this agent's own probe has found out about node n. It first numbers that evidence, and adds this agent's
// verdict on n, including whether n has failed.
func (j *Judge) storeOwn(n *node, e Evidence, at time.Time) {
	j.seq++
	e.Seq, e.Episode, e.Failed = j.seq, n.episode, nil
	if n.open {
		lost := n.lost
		e.Failed = &lost
	}
	e.AgentSince, e.HoldDown = 0, j.ownHoldDown(n)
	if n.name == j.self {
		e.AgentSince = j.started.UnixMicro()
	}
	n.records[j.self] = record{e, at}
	n.note(e.Kind, e.Identity)
}

// reissue renews this agent's evidence about a node after its conclusions have changed. The age of the evidence stays the same.
func (j *Judge) reissue(n *node) {
	if r, ok := n.records[j.self]; ok {
		j.storeOwn(n, r.Evidence, r.at)
		n.urgent = true
	}
}

// note remembers that somebody has seen the node alive.
func (n *node) note(k Kind, id topology.Identity) {
	n.seen = n.seen || k == Refuting || id.Known()
}

// Merge adds evidence that reached this agent at the given time, and reports whether it was new. Older and repeated evidence is
// ignored, as is evidence from or about anything but a configured member.
func (j *Judge) Merge(e Evidence, now time.Time) bool {
	j.advance(now)
	n, ok := j.nodes[e.Subject]
	if !ok || !slices.Contains(j.voters, e.Observer) {
		return false
	}
	if e.Observer == j.self {
		// Before its restart this agent used greater numbers: continue from there,
		// or the others would ignore its evidence as stale.
		j.seq = max(j.seq, e.Seq)
		return false
	}
	e.Kind = j.table.kind(e)
	e.Detail = truncate(e.Detail, MaxDetail)
	at := now.Add(-max(e.Age, 0))
	e.Age = 0
	n.note(e.Kind, e.Identity)
	old, had := n.records[e.Observer]
	switch {
	case had && old.Seq > e.Seq:
		return false
	case had && old.Seq == e.Seq:
		// Keep the earlier time, because a copy that took longer to arrive appears younger than it is.
		if at.Before(old.at) {
			old.at = at
			n.records[e.Observer] = old
		}
		return false
	}
	n.records[e.Observer] = record{e, at}
	n.alarm = n.alarm || e.accuses() && !old.accuses()
	j.changed = j.changed || !had || e.accuses() || n.open || n.left || !e.repeats(old.Evidence)
	return true
}

// News reports whether something has arrived since the last call that may change a
// verdict. Repeated answers do not: they can wait for the next refresh.
func (j *Judge) News() bool {
	changed := j.changed
	j.changed = false
	return changed
}

// Alarms returns the nodes that another member has begun to accuse since the last
// call. They are to be probed at once, because an answer would refute that.
func (j *Judge) Alarms() []string {
	var out []string
	for _, m := range j.members {
		if n := j.nodes[m]; n.alarm {
			out, n.alarm = append(out, m), false
		}
	}
	return out
}

// Doubts returns the members whose answers are all that prevents this agent from declaring a node failed. They should be asked
// again, which also shows whether their agents are still running. A member may be listed twice.
func (j *Judge) Doubts() []Doubt {
	var out []Doubt
	for _, m := range j.members {
		out = append(out, j.nodes[m].doubts...)
	}
	return out
}

// AgentGone notes that at the given time the member's agent was found to be gone: it
// cannot repeat its earlier evidence.
func (j *Judge) AgentGone(member string, at time.Time) {
	if slices.Contains(j.voters, member) && at.After(j.gone[member]) {
		j.gone[member] = at
	}
}

// Heard records that a member or witness has sent a message directly to this agent.
func (j *Judge) Heard(member string, at time.Time) {
	j.advance(at)
	if slices.Contains(j.voters, member) && at.After(j.heard[member]) {
		j.heard[member] = at
	}
}

// Agents records which agents are running, according to gossip.
func (j *Judge) Agents(alive []string) {
	j.agents = make(map[string]bool, len(alive))
	for _, a := range alive {
		j.agents[a], j.known[a] = true, true
	}
}

// Suspension says why, and until when, a node must not be declared failed.
type Suspension struct {
	Until time.Time
	// Text is for a person: who has suspended it, and why.
	Text string
}

// Suspend replaces the set of nodes that must not be declared failed. A node that has already failed stays failed.
func (j *Judge) Suspend(nodes map[string]Suspension) { j.suspended = nodes }

// Admit records that a returning node is up, in a new episode. The caller must have checked that no subscription to the node is
// still fenced (disabled by Healer). It returns false, and changes nothing, if the node is not returning or is held down.
func (j *Judge) Admit(name string) bool {
	n, ok := j.nodes[name]
	if !ok || !n.open || n.verdict.Life != LifeReturning || n.verdict.Held {
		return false
	}
	n.begin(n.episode + 1)
	j.reissue(n)
	return true
}

// begin opens an episode in which the node has not failed.
func (n *node) begin(episode uint64) {
	n.episode, n.open, n.lost = episode, false, topology.Identity{}
}

// Farewell returns the evidence that announces this agent's planned stop. A witness has none, because it has no server. There
// is also none if the server went down before the agent, unless it is shutting down cleanly: that may have been a crash, and
// the others must then run a recovery.
func (j *Judge) Farewell(now time.Time) []Evidence {
	n, ok := j.nodes[j.self]
	if !ok {
		return nil
	}
	if own := n.records[j.self]; own.accuses() && own.Condition != StartingUp {
		return nil
	}
	e := Evidence{
		Observer: j.self, Subject: j.self, Condition: Leaving, Kind: Neutral, Identity: n.ownIdentity,
	}
	if e.Identity.Known() {
		e.IdentityAge = now.Sub(n.identityAt)
	}
	j.storeOwn(n, e, now)
	return []Evidence{n.records[j.self].Evidence}
}

// Urgent returns this agent's evidence that is new since the last call.
func (j *Judge) Urgent(now time.Time) []Evidence {
	var out []Evidence
	for _, m := range j.members {
		n := j.nodes[m]
		if r, ok := n.records[j.self]; ok && n.urgent {
			out = append(out, r.sent(now))
		}
		n.urgent = false
	}
	return out
}

// Own returns this agent's fresh evidence about every node.
func (j *Judge) Own(now time.Time) []Evidence {
	var out []Evidence
	for _, m := range j.members {
		if r, ok := j.nodes[m].records[j.self]; ok && j.fresh(r, now) {
			out = append(out, r.sent(now))
		}
	}
	return out
}

// State returns what a member needs that has just started: all fresh evidence,
// announced leaves, and failures that are still open.
func (j *Judge) State(now time.Time) []Evidence {
	var out []Evidence
	for _, m := range j.members {
		n := j.nodes[m]
		for _, o := range slices.Sorted(maps.Keys(n.records)) {
			r := n.records[o]
			if j.fresh(r, now) || r.Condition == Leaving || r.Failed != nil {
				out = append(out, r.sent(now))
			}
		}
	}
	return out
}

// sent returns the record's evidence in the form that is sent to other agents, with its age as of now.
func (r record) sent(now time.Time) Evidence {
	e := r.Evidence
	e.Age = max(now.Sub(r.at), 0)
	return e
}

// Verdicts returns the present verdict of every node, sorted by name, as the
// last Evaluate left them.
func (j *Judge) Verdicts() []Verdict {
	out := make([]Verdict, 0, len(j.members))
	for _, m := range j.members {
		v := j.nodes[m].verdict
		v.Evidence, v.Findings = slices.Clone(v.Evidence), slices.Clone(v.Findings)
		v.Failures = slices.Clone(v.Failures)
		out = append(out, v)
	}
	return out
}
