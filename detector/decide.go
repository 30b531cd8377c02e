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
	// counted are the accusations that count towards a failure: positive evidence, and silence that has lasted long enough.
	counted  []record
	positive int
	// leave is the announcement of a planned stop by the node's own agent. Its Seq is zero if there is none.
	leave record
}

// tally classifies the evidence about a node at the given time.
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
			if j.silenceCounts(r.Evidence) {
				t.counted = append(t.counted, r)
			}
		case Neutral:
		}
	}
	return t
}

// isolated reports whether another member can reach no node but its own, while a majority can reach one of
// those nodes. That happens behind a firewall that drops incoming packets. The member's reports may still
// arrive, but its server is useless to the others.
func (j *Judge) isolated(member string, now time.Time) bool {
	if member == j.self {
		return false
	}
	for _, other := range j.members {
		r := j.nodes[other].records[member]
		// A distant member's first probes time out, until it has measured its round trips.
		lasted := j.silenceCounts(r.Evidence) && (r.Identity.Known() || r.Lasted >= j.rules.StartupGrace)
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

// suspicious reports whether a member accuses the node and nobody has had an answer since. A single unanswered probe is not
// enough, because the next may succeed.
func (j *Judge) suspicious(t tally) bool {
	return slices.ContainsFunc(t.accusing, func(a record) bool {
		return (a.Kind == Positive || a.Lasted >= j.rules.forRoundTrip(a.RoundTrip).SuspectAfter) && !slices.ContainsFunc(t.refuting, func(r record) bool {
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

// accusedSince returns the time since which at least need members have been accusing the node, or false if fewer do.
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

// unansweredSince returns the time since which at least need of the accusing members have had no answer.
func (t tally) unansweredSince(need int) time.Time {
	var at []time.Time
	for _, r := range t.counted {
		at = append(at, r.lastAnswer())
	}
	slices.SortFunc(at, time.Time.Compare)
	return at[need-1]
}

// refuted reports whether some member has an answer from the node that outweighs the accusations.
//   - While fewer than need members accuse the node, any fresh answer counts.
//   - Once enough do, an answer counts if it came after the accusations began. An older answer counts only until its observer
//     has had time to repeat it.
//   - An agent that is gone cannot repeat its answer, so that counts only if it was sent after the accusations began.
func (j *Judge) refuted(t tally, need int, now time.Time) bool {
	since, enough := t.accusedSince(need)
	return slices.ContainsFunc(t.refuting, func(r record) bool {
		switch {
		case !enough:
			return true
		case j.observerGone(r):
			return r.at.After(since.Add(maxTransit)) && now.Sub(r.at) < j.rules.RefuteWithin
		default:
			return r.at.After(since) || now.Sub(since) < j.rules.forRoundTrip(r.RoundTrip).RefuteWithin
		}
	})
}

// observerGone reports whether the observer's agent was found to be gone after it sent
// this evidence.
func (j *Judge) observerGone(r record) bool { return j.gone[r.Observer].After(r.at) }

// maxTransit is how long evidence may take to arrive. Evidence is timestamped on arrival, so it may be this
// much older than it appears.
const maxTransit = 50 * time.Millisecond

// Doubt names a member whose report of an answer prevents a node from being declared failed.
type Doubt struct {
	Member string
	// At is when the report arrived, if it may have been sent before enough other members began to accuse the
	// node. Otherwise it is zero.
	At time.Time
}

// doubts returns the other members whose answers prevent a failure verdict although enough members accuse the node. They will
// be asked to probe it again.
func (j *Judge) doubts(t tally) []Doubt {
	since, enough := t.accusedSince(j.votesNeeded(t))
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

// votesNeeded returns how many members must accuse a node, and be in contact with this agent, for it to be declared failed.
func (j *Judge) votesNeeded(t tally) int {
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
		j.adoptPeerConclusions(n, now)
		v := j.nextVerdict(n, now)
		if v.same(n.verdict) {
			v.At = n.verdict.At
		} else {
			changed = append(changed, v)
		}
		n.verdict = v
	}
	return changed
}

// adoptPeerConclusions takes from other members' evidence the highest episode, and whether the node failed in
// it. That alone does not make this agent declare a failure. But an agent that missed the failure then waits
// for the node's admission like the others.
func (j *Judge) adoptPeerConclusions(n *node, now time.Time) {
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
		// Agents that declared the failure at the same time may have known different identities of the node. All pick the same
		// one, so that they agree on the incarnation.
		if !n.open {
			n.open, n.openedAt, n.lost = true, now, *r.Failed
			j.addFailure(n, now)
		} else if lessIdentity(n.lost, *r.Failed) {
			n.lost = *r.Failed
		}
	}
	if n.episode != before || n.open != wasOpen || n.lost != wasLost {
		j.reissue(n)
	}
}

// lessIdentity orders identities so that all agents choose the same one; the order
// has no other meaning.
func lessIdentity(a, b topology.Identity) bool {
	return cmp.Or(cmp.Compare(a.StartedAt, b.StartedAt), cmp.Compare(a.SystemID, b.SystemID),
		cmp.Compare(a.Timeline, b.Timeline)) < 0
}

// nextVerdict is the state machine of one node.
func (j *Judge) nextVerdict(n *node, now time.Time) Verdict {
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
		return j.verdict(n, t, LifeLeft, abstention{}, now)
	}
	if n.left {
		n.left = false
		if n.episode <= n.leftIn {
			n.begin(n.leftIn + 1)
			j.reissue(n)
		}
		life = LifeUnknown
	}
	accused, why := j.checkAccusations(n, t, now)
	n.doubts = nil
	if !accused && life != LifeFailed && life != LifeReturning {
		n.doubts = j.doubts(t)
	}
	switch {
	case accused && why == (abstention{}):
		j.fail(n, life, now)
		return j.verdict(n, t, LifeFailed, abstention{}, now)
	case accused && (life == LifeFailed || life == LifeReturning):
		return j.verdict(n, t, life, abstention{}, now)
	case accused:
		return j.verdict(n, t, LifeSuspected, why, now)
	case n.open && life != LifeReturning && t.answeredSince(n.openedAt) && j.held(n, now):
		n.answered = true
		return j.verdict(n, t, LifeFailed, abstention{}, now)
	case n.open && t.answeredSince(n.openedAt):
		return j.verdict(n, t, LifeReturning, abstention{}, now)
	case life == LifeFailed || life == LifeReturning:
		return j.verdict(n, t, life, abstention{}, now)
	case j.suspicious(t):
		return j.verdict(n, t, LifeSuspected, abstention{}, now)
	case len(t.refuting) > 0 && !n.open:
		return j.verdict(n, t, LifeUp, abstention{}, now)
	default:
		return j.verdict(n, t, life, abstention{}, now)
	}
}

// leaves reports whether the node was stopped as planned: its agent announced that, and its server stopped too. A failure
// before the announcement remains a failure. If the server still answers after LeaveGrace, only the agent has stopped, and the
// server is watched as before.
func (j *Judge) leaves(n *node, t tally) bool {
	if t.leave.Seq == 0 || n.open {
		return false
	}
	if t.answeredSince(t.leave.at.Add(j.rules.LeaveGrace)) {
		n.outlived = t.leave.Seq
	}
	return n.outlived != t.leave.Seq
}

// checkAccusations reports whether the node is accused of having failed and, if so, why this agent must abstain from declaring
// the failure. A zero abstention means that it may declare it. A single current answer, to any member, refutes the accusations.
func (j *Judge) checkAccusations(n *node, t tally, now time.Time) (accused bool, why abstention) {
	need, heard := j.votesNeeded(t), j.contacts(now)
	switch {
	case len(t.counted) == 0 || j.refuted(t, need, now):
		return false, abstention{}
	case heard < need:
		return true, cutOff(heard, len(j.voters), need)
	case len(t.counted) < need:
		return false, abstention{}
	case j.resumed(now):
		return true, paused()
	case j.maintained(n, now):
		return true, maintenance(j.suspended[n.name])
	case !n.seen && !n.prior.Known() && now.Sub(j.started) < j.rules.StartupGrace:
		return true, tooEarly(j.rules.StartupGrace)
	case now.Sub(t.unansweredSince(need)) < j.rules.FailoverGrace:
		return true, failingOver(j.rules.FailoverGrace)
	default:
		return true, abstention{}
	}
}

// maintained reports whether an operator has suspended the verdicts about n.
func (j *Judge) maintained(n *node, now time.Time) bool {
	s, ok := j.suspended[n.name]
	return ok && now.Before(s.Until)
}

// fail records a failure of the node. If the node was returning, this is a new outage and starts a new episode. If it was held
// down for flapping, it had not returned yet, so it stays in its episode and is held down for longer.
func (j *Judge) fail(n *node, before Life, now time.Time) {
	switch {
	case n.open && before == LifeReturning:
		n.begin(n.episode + 1)
	case n.open && n.answered:
		n.openedAt = now
		j.addFailure(n, now)
		return
	case n.open:
		return
	}
	j.addFailure(n, now)
	n.open, n.openedAt, n.lost = true, now, n.identity()
	j.reissue(n)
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
