package detector

import "time"

// After a pause (the agent was stopped by a signal, or its machine was suspended), stale messages are waiting in the agent's
// sockets. Messages are timestamped on arrival, so the agent might declare a node failed that was restarted minutes ago. It
// therefore declares no failure until everything that it read right after the pause has expired.

// advance sets the time to now, and detects pauses of this agent. It also compares
// the wall clock, because the monotonic one stops while a machine is suspended. If
// the wall clock is set forward, the agent abstains for a short time, which does no
// harm.
func (j *Judge) advance(now time.Time) {
	gap := max(now.Sub(j.last), now.Round(0).Sub(j.last.Round(0)))
	if gap > j.rules.PauseAfter {
		j.resumedAt = now
		for _, n := range j.nodes {
			// Nobody knows what the node did meanwhile: silence is counted anew.
			n.probedAt = time.Time{}
		}
	}
	if now.After(j.last) || gap > 0 {
		j.last = now
	}
}

// resumed reports whether this agent was paused a short time ago.
func (j *Judge) resumed(now time.Time) bool {
	return !j.resumedAt.IsZero() && now.Sub(j.resumedAt) < j.longestTTL()+j.rules.PauseAfter
}

// updateUnwatched updates whether the node is unwatched: its server is up, but its agent has been missing for a while. It stays
// unwatched, even if the server becomes suspected, until the agent is back or the node has failed or left.
func (j *Judge) updateUnwatched(n *node, t tally, now time.Time) {
	if j.agents == nil || j.agents[n.name] || n.name == j.self {
		n.missing, n.unwatched = time.Time{}, false
		return
	}
	if n.missing.IsZero() {
		n.missing = now
	}
	switch {
	case n.open || n.left:
		n.unwatched = false
	case n.verdict.Life == LifeUp && len(t.refuting) > 0 && j.agentExpected(n, now) && now.Sub(n.missing) >= j.rules.UnwatchedAfter:
		n.unwatched = true
	}
}

// agentExpected reports whether the node's agent should be there: while agents start
// one after another, one may not have started yet.
func (j *Judge) agentExpected(n *node, now time.Time) bool {
	return j.known[n.name] || now.Sub(j.started) >= j.rules.StartupGrace
}
