package election

import (
	"slices"
	"time"
)

// claim is a node's bid for the role, and its time in it.
type claim struct {
	stage Stage
	// began is since when it lacks a majority. Votes for ballots up to after do not count: they were released.
	began time.Time
	after time.Duration
	votes map[string]counted
	// win, owed, handed and why are as in View. ready is set once the caller lets it serve.
	win           uint64
	owed          []string
	why           string
	handed, ready bool
}

// counted is a vote, with the term that its member had saved.
type counted struct {
	Vote
	term Term
}

func (c *claim) count(member string, v Vote, term Term) {
	if c.stage != Following && v.At > c.after && v.At >= c.votes[member].At {
		c.votes[member] = counted{v, term}
	}
}

// enter begins anew, without any votes.
func (e *Election) enter(stage Stage, now time.Time) {
	e.claim = claim{stage: stage, began: now, after: e.stamp.At, votes: map[string]counted{}, win: e.claim.win}
}

// fit reports whether this node could take the role. One that hears no majority could not, and its
// claim would only bind those that hear it.
func (e *Election) fit(now time.Time) bool {
	return e.senses.Fit && !now.Before(e.restUntil) && e.voters(now) >= e.rules.majority()
}

func (e *Election) eligible(node string, now time.Time) bool {
	if node == e.rules.Self {
		return e.fit(now)
	}
	h := e.heard[node]
	return e.fresh(h, now) && h.Fit && !slices.Contains(e.senses.Down, node)
}

// stand makes or drops this node's claim.
func (e *Election) stand(now time.Time) {
	if e.claim.stage == Claiming && now.Sub(e.claim.began) > 2*e.rules.Lease {
		e.restUntil, e.successor = now.Add(e.rules.Lease), "" // perhaps another is heard by more
	}
	wants := e.fit(now) && (e.claim.stage >= Elected || e.next(now))
	switch {
	case wants && e.claim.stage == Following:
		e.enter(Claiming, now)
	case !wants && e.claim.stage != Following:
		e.enter(Following, now)
	}
}

// next reports whether it is this node's turn.
func (e *Election) next(now time.Time) bool {
	if name, _ := e.holder(now); name != "" {
		return false
	}
	line := e.line(now)
	first := slices.IndexFunc(line, func(n string) bool { return e.eligible(n, now) })
	if first < 0 || line[first] != e.rules.Self {
		return false
	}
	// Agents start one after the other.
	early := e.heldAt.IsZero() && now.Sub(e.started) < e.rules.Grace
	return !early || line[0] == e.rules.Self || slices.Contains(e.senses.Down, line[0])
}

// validity is how long a vote counts for the node, after the ballot that it answers.
func (e *Election) validity() time.Duration { return e.rules.Lease * 4 / 5 }

// heldUntil is how long the votes make a majority. A blank vote may break an earlier promise, so it counts only
// if all members agree: then none of them holds the role by that promise.
func (e *Election) heldUntil() time.Time {
	var all, firm []time.Duration
	for _, v := range e.claim.votes {
		all = append(all, v.At)
		if !v.Blank {
			firm = append(firm, v.At)
		}
	}
	at := max(latest(firm, e.rules.majority()), latest(all, e.rules.members()))
	if at == 0 {
		return time.Time{}
	}
	return e.started.Add(at + e.validity())
}

// latest is the latest time that so many of the stamps reach; 0 if there are fewer.
func latest(stamps []time.Duration, n int) time.Duration {
	if len(stamps) < n {
		return 0
	}
	slices.Sort(stamps)
	return stamps[len(stamps)-n]
}

// pressed reports whether the node cannot wait for the members' regular messages.
func (e *Election) pressed(now time.Time) bool {
	return e.claim.stage == Claiming || !now.Before(e.renewAt()) || !e.termKnown()
}

// renewAt is when the node asks for votes. At rest they are never that old: a claim and its answer each wait
// for a regular message, a fifth of the lease at most.
func (e *Election) renewAt() time.Time { return e.heldUntil().Add(-e.rules.Lease / 3) }

// termKnown reports whether a majority has saved this node's term, so that the next one gets a greater number.
func (e *Election) termKnown() bool {
	n := 0
	for _, v := range e.claim.votes {
		if v.term == e.memory.Term {
			n++
		}
	}
	return n >= e.rules.majority()
}

// tally counts the node's own vote, and moves it on as far as the votes allow.
func (e *Election) tally(now time.Time) {
	c := &e.claim
	if v := e.cast(); v != nil && v.For == e.rules.Self {
		v.At = max(now.Sub(e.started), e.stamp.At+1)
		c.count(e.rules.Self, *v, e.saved.Term)
	}
	if c.stage == Claiming && now.Before(e.heldUntil()) {
		e.win(now)
	}
	if c.stage == Elected && c.ready && !e.withdrawn && e.termKnown() && e.saved.Term == e.memory.Term {
		c.stage, c.why, e.memory.Served = Serving, "", e.memory.Term
	}
	if c.stage >= Elected {
		e.heldAt = now
	}
}

// win begins the node's time in the role. If no other has had it in between, its term goes on.
func (e *Election) win(now time.Time) {
	c, self := &e.claim, e.rules.Self
	owed := []string{e.memory.Term.Node}
	for _, v := range c.votes {
		owed = append(owed, v.Earlier...)
	}
	c.owed = slices.DeleteFunc(others(self, owed...), func(n string) bool { return !slices.Contains(e.rules.Nodes, n) })
	c.stage, c.win, c.ready, c.why = Elected, c.win+1, len(c.owed) == 0, ""
	last := e.heard[e.memory.Served.Node]
	c.handed = e.fresh(last, now) && last.Successor == self
	if e.memory.Term.Node != self {
		e.memory.Term = Term{Number: e.memory.Term.Number + 1, Node: self}
	}
}

// holds reports whether the node still holds the role by that win. What was decided for an earlier one is void.
func (e *Election) holds(win uint64) bool { return e.claim.stage >= Elected && e.claim.win == win }

// Serve lets the node serve from the next Step on.
func (e *Election) Serve(win uint64) {
	if e.holds(win) {
		e.claim.ready = true
	}
}

// Explain says what the elected node waits for.
func (e *Election) Explain(win uint64, why string) {
	if e.holds(win) && !e.withdrawn {
		e.claim.why = why
	}
}

// Settle says that no later primary has to wait for this one's predecessors.
func (e *Election) Settle(win uint64) {
	if e.holds(win) && e.claim.stage == Serving {
		e.claim.owed, e.memory.Earlier = nil, nil
	}
}

// Withdraw keeps the node from serving, at once, while it keeps the role. That lasts until Resume or Yield, even
// if the lease runs out and is won again.
func (e *Election) Withdraw(why string) {
	e.withdrawn, e.claim.why, e.claim.stage = true, why, min(e.claim.stage, Elected)
}

// Resume ends a withdrawal.
func (e *Election) Resume() { e.withdrawn = false }

// Yield gives the role up, to the successor if one is named and fit.
func (e *Election) Yield(successor string, now time.Time) {
	e.enter(Following, now)
	e.successor, e.restUntil, e.withdrawn = successor, now.Add(e.rules.Lease), false
}
