package detector

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"healer/topology"
)

// tally is the evidence about one node, sorted by what it means.
type tally struct {
	fresh    []record // all fresh evidence, by observer
	refuting []record
	// accusing is positive evidence and silence of any length.
	accusing []record
	// counted are the accusations that make a failure: positive evidence and
	// silence that has lasted.
	counted  []record
	positive int
	// leave is the announcement of the node's own agent that it leaves; its
	// Seq is zero when there is none.
	leave record
}

// tally sorts the records of n at now.
func (j *Judge) tally(n *node, now time.Time) tally {
	var t tally
	for _, o := range slices.Sorted(maps.Keys(n.records)) {
		r := n.records[o]
		if r.Condition == Leaving {
			if o == n.name {
				t.leave = r
			}
			continue
		}
		if !j.fresh(r, now) {
			continue
		}
		t.fresh = append(t.fresh, r)
		switch r.Kind {
		case Refuting:
			if o != n.name || !j.isolated(o, now) {
				t.refuting = append(t.refuting, r)
			}
		case Positive:
			t.accusing = append(t.accusing, r)
			t.counted = append(t.counted, r)
			t.positive++
		case Silent:
			t.accusing = append(t.accusing, r)
			if j.lasted(r.Evidence) {
				t.counted = append(t.counted, r)
			}
		case Neutral:
		}
	}
	return t
}

// isolated reports whether another member gets no answer from any node but its own, as behind a firewall that drops
// what comes in, while a majority reaches one of these. Its reports may still arrive, but its server is of no use to them.
func (j *Judge) isolated(member string, now time.Time) bool {
	if member == j.self {
		return false
	}
	for _, other := range j.members {
		r := j.nodes[other].records[member]
		// A distant member's first attempts time out, until it knows its round trips.
		lasted := j.lasted(r.Evidence) && (r.Identity.Known() || r.Lasted >= j.rules.StartupGrace)
		if other != member && (r.Kind != Silent || !j.fresh(r, now) || !lasted) {
			return false
		}
	}
	return slices.ContainsFunc(j.members, func(other string) bool { return other != member && j.answers(other, now) > len(j.voters)/2 })
}

// answers counts the members that have a fresh answer from a node.
func (j *Judge) answers(node string, now time.Time) (n int) {
	for _, r := range j.nodes[node].records {
		if r.Kind == Refuting && j.fresh(r, now) {
			n++
		}
	}
	return n
}

// suspicious reports whether a member accuses the node and nobody had an answer
// since. A single unanswered probe is no accusation: the next may succeed.
func (j *Judge) suspicious(t tally) bool {
	return slices.ContainsFunc(t.accusing, func(a record) bool {
		return (a.Kind == Positive || a.Lasted >= j.rules.over(a.RoundTrip).SuspectAfter) && !slices.ContainsFunc(t.refuting, func(r record) bool {
			return !r.at.Before(a.lastAnswer())
		})
	})
}

// answeredSince reports whether somebody had an answer after the given time. An
// older answer does not show that a failed node is back: it may have been sent
// before the failure and arrived late.
func (t tally) answeredSince(since time.Time) bool {
	return slices.ContainsFunc(t.refuting, func(r record) bool { return r.at.After(since) })
}

// accusedSince returns since when at least need members accuse the node, and false
// when fewer do.
func (t tally) accusedSince(need int) (time.Time, bool) {
	var at []time.Time
	for _, r := range t.counted {
		at = append(at, r.accusesSince())
	}
	if len(at) < need {
		return time.Time{}, false
	}
	slices.SortFunc(at, time.Time.Compare)
	return at[need-1], true
}

// unansweredSince is since when at least need members, which accuse the node, have had no answer.
func (t tally) unansweredSince(need int) time.Time {
	var at []time.Time
	for _, r := range t.counted {
		at = append(at, r.lastAnswer())
	}
	slices.SortFunc(at, time.Time.Compare)
	return at[need-1]
}

// refuted reports whether somebody has a live answer. While fewer than need members
// accuse the node, any fresh answer counts. Once enough do, an answer counts that
// came after they began; an older one only until there was time to repeat it. An
// agent that is gone cannot repeat its answer: that counts only if it was sent after
// the accusations began.
func (j *Judge) refuted(t tally, need int, now time.Time) bool {
	since, enough := t.accusedSince(need)
	return slices.ContainsFunc(t.refuting, func(r record) bool {
		switch {
		case !enough:
			return true
		case j.observerGone(r):
			return r.at.After(since.Add(maxTransit)) && now.Sub(r.at) < j.rules.RefuteWithin
		default:
			return r.at.After(since) || now.Sub(since) < j.rules.over(r.RoundTrip).RefuteWithin
		}
	})
}

// observerGone reports whether the observer's agent was found to be gone after it sent
// this evidence.
func (j *Judge) observerGone(r record) bool { return j.gone[r.Observer].After(r.at) }

// maxTransit is how long evidence may take to arrive. It is dated by its arrival, so it
// may be that much older than it seems.
const maxTransit = 50 * time.Millisecond

// Doubt is a member whose answer keeps a node from being judged failed.
type Doubt struct {
	Member string
	// At is when its answer arrived, if that may have been sent before enough
	// others began to accuse the node; else zero.
	At time.Time
}

// doubts returns the other members whose answers keep a node from being judged
// failed that enough members accuse. They are asked whether they still have one.
func (j *Judge) doubts(t tally) []Doubt {
	since, enough := t.accusedSince(j.need(t))
	if !enough {
		return nil
	}
	var out []Doubt
	for _, r := range t.refuting {
		if r.Observer == j.self || j.observerGone(r) {
			continue
		}
		d := Doubt{Member: r.Observer}
		if r.at.Before(since.Add(maxTransit)) {
			d.At = r.at
		}
		out = append(out, d)
	}
	return out
}

// need is how many members must accuse, and be heard, for a failure.
func (j *Judge) need(t tally) int {
	half := (len(j.voters) + 1) / 2
	if j.rules.Quorum == QuorumHalf && t.positive >= half {
		return half
	}
	return len(j.voters)/2 + 1
}

// contacts counts the members that this agent is in contact with, itself included:
// those that have sent it a message lately, or whose evidence is fresh.
func (j *Judge) contacts(now time.Time) int {
	count := 0
	for _, m := range j.voters {
		if m == j.self || j.inContact(m, now) {
			count++
		}
	}
	return count
}

func (j *Judge) inContact(member string, now time.Time) bool {
	if at, ok := j.heard[member]; ok && now.Sub(at) <= j.rules.EvidenceTTL {
		return true
	}
	for _, n := range j.nodes {
		if r, ok := n.records[member]; ok && r.Condition != Leaving && j.fresh(r, now) {
			return true
		}
	}
	return false
}

// Evaluate judges every node at now and returns the verdicts that have changed,
// sorted by name.
func (j *Judge) Evaluate(now time.Time) []Verdict {
	j.advance(now)
	var changed []Verdict
	for _, m := range j.members {
		n := j.nodes[m]
		j.learn(n, now)
		v := j.conclude(n, now)
		if v.same(n.verdict) {
			v.At = n.verdict.At
		} else {
			changed = append(changed, v)
		}
		n.verdict = v
	}
	return changed
}

// learn takes over what other members concluded: the greatest episode, and that the
// node failed in it. That alone is no verdict of a failure; but an agent that missed
// the failure then waits for the node's admission like the others.
func (j *Judge) learn(n *node, now time.Time) {
	before, wasOpen, wasLost := n.episode, n.open, n.lost
	for _, r := range n.records {
		if r.Episode > n.episode {
			n.begin(r.Episode)
		}
	}
	for _, r := range n.records {
		if r.Observer == j.self || r.Failed == nil || r.Episode != n.episode {
			continue
		}
		// Agents that judged it failed at the same time may have had different
		// identities of it. All choose the same one, and so name one incarnation.
		if !n.open {
			n.open, n.openedAt, n.lost = true, now, *r.Failed
			n.addFailure(now)
		} else if lessIdentity(n.lost, *r.Failed) {
			n.lost = *r.Failed
		}
	}
	if n.episode != before || n.open != wasOpen || n.lost != wasLost {
		j.restamp(n)
	}
}

// lessIdentity orders identities so that all agents choose the same one; the order
// has no other meaning.
func lessIdentity(a, b topology.Identity) bool {
	return cmp.Or(cmp.Compare(a.StartedAt, b.StartedAt), cmp.Compare(a.SystemID, b.SystemID),
		cmp.Compare(a.Timeline, b.Timeline)) < 0
}

// conclude is the state machine of one node.
func (j *Judge) conclude(n *node, now time.Time) Verdict {
	t := j.tally(n, now)
	j.trackStability(n, t, now)
	j.updateUnwatched(n, t, now)
	life := n.verdict.Life
	if !n.open && (life == LifeFailed || life == LifeReturning) {
		life = LifeUnknown // admitted, here or by another agent
	}
	if j.leaves(n, t) {
		if !n.left {
			n.left, n.leftIn = true, n.episode
		}
		return j.verdict(n, t, LifeLeft, obstacle{}, now)
	}
	if n.left {
		n.left = false
		if n.episode <= n.leftIn {
			n.begin(n.leftIn + 1)
			j.restamp(n)
		}
		life = LifeUnknown
	}
	accused, why := j.weigh(n, t, now)
	n.doubts = nil
	if !accused && life != LifeFailed && life != LifeReturning {
		n.doubts = j.doubts(t)
	}
	switch {
	case accused && why == (obstacle{}):
		j.fail(n, life, now)
		return j.verdict(n, t, LifeFailed, obstacle{}, now)
	case accused && (life == LifeFailed || life == LifeReturning):
		return j.verdict(n, t, life, obstacle{}, now)
	case accused:
		return j.verdict(n, t, LifeSuspected, why, now)
	case n.open && life != LifeReturning && t.answeredSince(n.openedAt) && j.held(n, now):
		n.answered = true
		return j.verdict(n, t, LifeFailed, obstacle{}, now)
	case n.open && t.answeredSince(n.openedAt):
		return j.verdict(n, t, LifeReturning, obstacle{}, now)
	case life == LifeFailed || life == LifeReturning:
		return j.verdict(n, t, life, obstacle{}, now)
	case j.suspicious(t):
		return j.verdict(n, t, LifeSuspected, obstacle{}, now)
	case len(t.refuting) > 0 && !n.open:
		return j.verdict(n, t, LifeUp, obstacle{}, now)
	default:
		return j.verdict(n, t, life, obstacle{}, now)
	}
}

// leaves reports whether n left as planned: its agent announced that, and its server
// ends with the agent. A failure before the announcement stays a failure. If the
// server still answers after LeaveGrace, only the agent left, and the server is
// watched as before.
func (j *Judge) leaves(n *node, t tally) bool {
	if t.leave.Seq == 0 || n.open {
		return false
	}
	if t.answeredSince(t.leave.at.Add(j.rules.LeaveGrace)) {
		n.outlived = t.leave.Seq
	}
	return n.outlived != t.leave.Seq
}

// weigh reports whether n is accused of having failed and, if so, why this agent may
// not conclude that it has; no obstacle means that it may. One live answer, whichever
// member has it, refutes the accusations.
func (j *Judge) weigh(n *node, t tally, now time.Time) (accused bool, why obstacle) {
	need, heard := j.need(t), j.contacts(now)
	switch {
	case len(t.counted) == 0 || j.refuted(t, need, now):
		return false, obstacle{}
	case heard < need:
		return true, cutOff(heard, len(j.voters), need)
	case len(t.counted) < need:
		return false, obstacle{}
	case j.resumed(now):
		return true, paused()
	case j.maintained(n, now):
		return true, maintenance(j.suspended[n.name])
	case !n.seen && !n.prior.Known() && now.Sub(j.started) < j.rules.StartupGrace:
		return true, tooEarly(j.rules.StartupGrace)
	case now.Sub(t.unansweredSince(need)) < j.rules.FailoverGrace:
		return true, failingOver(j.rules.FailoverGrace)
	default:
		return true, obstacle{}
	}
}

// maintained reports whether an operator has suspended the verdicts about n.
func (j *Judge) maintained(n *node, now time.Time) bool {
	s, ok := j.suspended[n.name]
	return ok && now.Before(s.Until)
}

// fail notes that n failed. A node that was returning fails again, in a new episode,
// because this is another outage. One that was held down was not back yet: it stays in
// its episode, and is held down for longer.
func (j *Judge) fail(n *node, before Life, now time.Time) {
	switch {
	case n.open && before == LifeReturning:
		n.begin(n.episode + 1)
	case n.open && n.answered:
		n.openedAt = now
		n.addFailure(now)
		return
	case n.open:
		return
	}
	n.addFailure(now)
	n.open, n.openedAt, n.lost = true, now, n.identity()
	j.restamp(n)
}

// identity is the latest identity that any member has read from the node. After a
// quick restart the others may still have the previous one.
func (n *node) identity() topology.Identity {
	best, latest := n.prior, time.Time{}
	for _, r := range n.records {
		at := r.identityAt()
		if r.Identity.Known() && (at.After(latest) || at.Equal(latest) && lessIdentity(best, r.Identity)) {
			best, latest = r.Identity, at
		}
	}
	return best
}
