package election

import (
	"slices"
	"time"
)

// Rules are the election's settings. Apart from Self, they are the same for all members.
type Rules struct {
	Self string
	// Nodes can become the primary, and are listed in order of preference. Witnesses only vote.
	Nodes, Witnesses []string
	Lease            time.Duration
	// Grace is how long a member that has just started waits for the expected primary before it claims the role itself.
	Grace time.Duration
	// AllWrite is set if every node takes writes, so that a ballot needs StoresAll to count for View.AllStore.
	AllWrite bool
}

func (r Rules) members() int  { return len(r.Nodes) + len(r.Witnesses) }
func (r Rules) majority() int { return r.members()/2 + 1 }

// Senses are the inputs that a member gets from outside the election.
type Senses struct {
	// Fit is set if the member's own node may accept writes.
	Fit bool
	// Down are the nodes that are known to be down, and so are not worth waiting for.
	Down []string
}

// Election is one member's state in the election. It is not safe for concurrent use.
type Election struct {
	rules Rules
	// stamp is that of the last ballot sent. last is the latest time that the caller has passed in.
	stamp         Stamp
	started, last time.Time
	// listening is when the member began to take part, that is, the time of the first Step. Any vote that it has forgotten
	// expires within one lease from then.
	listening time.Time
	// memory is the current state, saved the copy that is on disk.
	memory, saved Memory
	heard         map[string]heard
	senses        Senses
	promise       promise
	claim         claim
	// successor is the node to which this one has handed over the role. This node does not claim the role again until restUntil,
	// or until another node serves.
	successor string
	restUntil time.Time
	// heldAt is when some node was last seen to hold the role.
	heldAt time.Time
	// sent is the last ballot and sentAt its time. asked is set if another member is waiting for the next ballot.
	sent   Ballot
	sentAt time.Time
	asked  bool
}

// heard is a member's latest ballot, and when it arrived.
type heard struct {
	Ballot
	at time.Time
}

// New starts a member from its saved Memory. run must differ from the values that the member's earlier processes used.
func New(rules Rules, saved Memory, run uint32, now time.Time) *Election {
	e := &Election{rules: rules, stamp: Stamp{Run: run}, started: now, last: now, memory: saved, saved: saved, heard: map[string]heard{}}
	if saved.For != "" && saved.For != rules.Self {
		until := now.Add(saved.Lease)
		e.promise = promise{to: saved.For, until: until, floor: until}
	}
	return e
}

// advance moves to the given time and gives up the role if the votes have expired. The monotonic clock stops while a machine is
// suspended, so if the wall clock has got ahead of it, the votes may be older than they seem and are discarded.
func (e *Election) advance(now time.Time) {
	slept := now.Round(0).Sub(e.last.Round(0)) - now.Sub(e.last)
	if slept > e.rules.Lease/10 && e.claim.stage != Following {
		e.enter(Claiming, now)
	}
	e.last = now
	if e.claim.stage >= Elected && !now.Before(e.heldUntil()) {
		e.claim.stage, e.claim.began = Claiming, now
	}
}

// Hear processes another member's ballot. It reports whether Step must be called soon, which is not the case if the ballot only
// repeats the previous one.
func (e *Election) Hear(from string, b Ballot, now time.Time) bool {
	e.advance(now)
	was, had := e.heard[from]
	member := slices.Contains(e.rules.Nodes, from) || slices.Contains(e.rules.Witnesses, from)
	if !member || from == e.rules.Self || had && was.Run == b.Run && was.At >= b.At {
		return false
	}
	news := !e.fresh(was, now) || !b.repeats(was.Ballot) || b.Urgent || e.claim.stage == Claiming
	e.heard[from] = heard{b, now}
	e.learnTerm(from, b, now)
	if from == e.promise.to {
		e.promise.follow(b, now)
		e.asked = e.asked || b.Urgent
	}
	if v := b.Vote; v != nil && v.For == e.rules.Self && v.Run == e.stamp.Run && v.At <= e.stamp.At {
		e.claim.count(from, *v, b.Term)
	}
	return news
}

// learnTerm updates this member's knowledge of terms from a ballot.
func (e *Election) learnTerm(from string, b Ballot, now time.Time) {
	if b.Term.after(e.memory.Term) {
		e.memory.Term = b.Term
		if e.claim.stage >= Elected {
			e.claim.stage, e.claim.began = Claiming, now
		}
	}
	if b.Stage >= Elected {
		e.heldAt, e.successor = now, ""
	}
	if b.Stage == Serving && b.Term == e.memory.Term {
		e.memory.Served, e.restUntil = b.Term, time.Time{}
		if b.CaughtUp && e.memory.For == from {
			e.memory.Earlier = nil
		}
	}
}

// Gone tells the election that the node had no running agent at some moment after since. An agent that starts later has no votes,
// so a promise to that node is no longer binding. If a ballot has arrived from the node in the meantime, Gone changes nothing and
// returns false.
func (e *Election) Gone(node string, since time.Time) bool {
	if !e.heard[node].at.Before(since) {
		return false
	}
	delete(e.heard, node)
	if e.promise.to == node {
		e.promise = promise{}
	}
	return true
}

// Awaits reports whether this member is held up by the node, so that it would act if it knew that the node's agent is Gone.
func (e *Election) Awaits(node string, now time.Time) bool {
	h := e.heard[node]
	return e.promise.to == node && e.promise.binds(now) || e.fresh(h, now) && h.Stage != Following
}

func (e *Election) fresh(h heard, now time.Time) bool {
	return !h.at.IsZero() && now.Sub(h.at) < e.rules.Lease
}

// Step makes the member's decisions. Call it for the first time when the agent accepts connections. After each Step the caller
// must save what is Unsaved before it calls Step again.
func (e *Election) Step(s Senses, now time.Time) {
	e.advance(now)
	e.listen(now)
	e.senses = s
	e.memory.Complete = e.memory.Complete || now.Sub(e.listening) >= e.rules.Lease
	e.updateClaim(now)
	e.vote(now)
	e.tally(now)
}

// Unsaved returns the Memory, and whether it needs to be saved. A vote is cast only after it has been saved.
func (e *Election) Unsaved() (Memory, bool) { return e.memory, !e.memory.equal(e.saved) }

// Saved records that m is now on disk.
func (e *Election) Saved(m Memory) { e.saved = m }

// Ballot returns the ballot to send to the other members now.
func (e *Election) Ballot(now time.Time) Ballot {
	e.advance(now)
	e.stamp.At = max(now.Sub(e.started), e.stamp.At+1)
	e.sent, e.sentAt, e.asked = e.ballot(now), now, false
	return e.sent
}

func (e *Election) ballot(now time.Time) Ballot {
	b := Ballot{Stamp: e.stamp, Term: e.saved.Term, Fit: e.fit(now), Stage: e.claim.stage, Stores: true, StoresAll: true}
	if e.promise.to != e.rules.Self { // only this node counts its own vote, and space in a datagram is scarce
		b.Vote = e.cast()
	}
	if now.Before(e.restUntil) {
		b.Successor = e.successor
	}
	if b.Stage != Following {
		b.Lease, b.Urgent = e.rules.Lease, e.needsVotesNow(now)
	}
	switch b.Stage {
	case Elected:
		b.Why = e.claim.why
	case Serving:
		b.CaughtUp = len(e.claim.owed) == 0
	}
	return b
}

// Repeat is how often a node repeats a claim for which it lacks votes.
const Repeat = 50 * time.Millisecond

// Due reports whether a ballot must be sent now. Otherwise it can wait for the caller's next regular message, which must follow
// within a fifth of the lease.
func (e *Election) Due(now time.Time) bool {
	b := e.ballot(now)
	return e.asked || !b.repeats(e.sent) || b.Urgent && now.Sub(e.sentAt) >= Repeat/2
}

// Patience is how long the next Step can wait if no ballot arrives.
func (e *Election) Patience(now time.Time) time.Duration {
	_, h := e.holder(now)
	switch {
	case e.claim.stage != Following && e.needsVotesNow(now):
		return Repeat
	case e.claim.stage != Following:
		return e.renewAt().Sub(now)
	case now.Sub(h.at) > e.rules.Lease/2 && now.Sub(e.heldAt) < 2*e.rules.Lease: // the role is about to move
		return Repeat
	}
	return e.rules.Lease / 2
}

// repeats reports whether the ballot equals an earlier one in all fields that call for a prompt reaction.
func (b Ballot) repeats(was Ballot) bool {
	same := b.Vote == nil && was.Vote == nil ||
		b.Vote != nil && was.Vote != nil && b.Vote.For == was.Vote.For && b.Vote.Run == was.Vote.Run && b.Vote.Blank == was.Vote.Blank
	return same && b.Run == was.Run && b.Term == was.Term && b.Fit == was.Fit && b.Stage == was.Stage && b.Successor == was.Successor
}

// View is the election as a member sees it.
type View struct {
	// Node is the node that is Elected or Serving; empty if none is known. Why is as in Ballot.
	Node  string
	Stage Stage
	Why   string
	// Term is the latest term (one node's time as the primary) that the member knows of, and Served the latest one in which it
	// has seen a node serve.
	Term, Served Term
	// Voters is the number of members that take part, and Needed the size of a majority. Fit are the nodes that are eligible to
	// be the primary, in order of preference.
	Voters, Needed int
	Fit            []string
	// Win counts the elections that this member has won; it is 0 unless the member holds the role. Owed are the earlier primaries
	// whose transactions it must have before it serves.
	Win  uint64
	Owed []string
	// Handed is set if the previous primary handed over the role, and so has already disconnected its own clients.
	Handed bool
	// AllStore is set if the last ballot of every node had Ballot.Stores, and SomeOutdated if that of one lacked it.
	AllStore, SomeOutdated bool
}

// Equal reports whether two views are the same.
func (v View) Equal(o View) bool {
	return v.Node == o.Node && v.Stage == o.Stage && v.Why == o.Why && v.Term == o.Term && v.Served == o.Served && v.Voters == o.Voters &&
		v.Win == o.Win && slices.Equal(v.Fit, o.Fit) && slices.Equal(v.Owed, o.Owed)
}

// View returns the current state. It shows this member as Serving only while the member may tell clients that it is the primary.
func (e *Election) View(now time.Time) View {
	e.advance(now)
	v := View{Term: e.memory.Term, Served: e.memory.Served, Voters: e.voters(now), Needed: e.rules.majority(), AllStore: true}
	for _, n := range e.rules.Nodes {
		if e.eligible(n, now) {
			v.Fit = append(v.Fit, n)
		}
		h, known := e.heard[n]
		if stores := h.StoresAll || h.Stores && !e.rules.AllWrite; n != e.rules.Self && !stores {
			v.AllStore, v.SomeOutdated = false, v.SomeOutdated || known
		}
	}
	if c := e.claim; c.stage >= Elected {
		v.Node, v.Stage, v.Why, v.Win, v.Owed = e.rules.Self, c.stage, c.why, c.win, c.owed
		v.Handed = c.handed
		return v
	}
	name, h := e.holder(now)
	v.Node, v.Stage, v.Why = name, h.Stage, h.Why
	return v
}

// holder returns the other node that says it holds the role. If two do, it returns the one with the later term.
func (e *Election) holder(now time.Time) (name string, h heard) {
	for _, n := range e.rules.Nodes {
		if o := e.heard[n]; e.fresh(o, now) && o.Stage >= Elected && (name == "" || o.Term.after(h.Term)) {
			name, h = n, o
		}
	}
	return name, h
}

// voters counts this member, the members that it has heard from recently, and those that have Stopped after voting for it.
func (e *Election) voters(now time.Time) int {
	n := 1
	for name, h := range e.heard {
		if v, voted := e.claim.votes[name]; e.fresh(h, now) || voted && e.counts(v, now) {
			n++
		}
	}
	return n
}
