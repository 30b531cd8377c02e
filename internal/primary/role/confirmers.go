package role

import (
	"slices"
	"time"

	"healer/internal/primary"
	"healer/internal/rules/quorum"
	"healer/topology"
)

// keepStandbyNames sets synchronous_standby_names on the own server, and makes its subscriptions confirm without delay.
func (s *step) keepStandbyNames() {
	if !s.Policy.Quorum || s.observesOnly() || !s.own.Reachable || s.own.InRecovery || s.own.Engine != "" {
		return
	}
	s.quorumAt = s.Now
	s.keepFlushing()
	t, want := s.task(SetStandbyNames, ""), unless(!s.quorumRequired(), s.reading.confirmers)
	switch {
	case t.running != 0 || !s.readSince(t.ended):
	case want == s.own.StandbyNames:
		t.Err = nil
	case want != "" || !s.quorumRequired(): // commits must block while there is no other node to confirm them
		strangers := quorum.Strangers(s.own, s.World.Observation)
		s.start(t, t.ended.Add(s.retryPause(t.failingSince)), Action{Text: want, Nodes: strangers, Limit: slowLimit})
	}
}

// listsOnlyConfirmers reports whether the own server is seen to wait for enough nodes, and for none that must not confirm.
func (s *step) listsOnlyConfirmers() bool {
	t, obs := s.task(SetStandbyNames, ""), s.World.Observation
	if !t.stuck() && (t.running != 0 || !s.readSince(t.ended)) {
		return false
	}
	return quorum.ByNode(s.own.StandbyNames).Needed >= max(s.confirmersNeeded(), 1) && !slices.ContainsFunc(s.peers(), func(peer string) bool {
		return quorum.Withheld(s.own, peer, obs) != "" && quorum.Counts(s.own, peer, obs)
	})
}

// keepFlushing has each subscription flush every commit, because otherwise it confirms only after wal_writer_delay. But a node that does
// so cannot keep up with many clients, so it stops while it is busy and the receivers confirm. The writer undoes that if they are gone.
func (s *step) keepFlushing() {
	var wrong []primary.Link
	for _, n := range s.World.Observation.Nodes {
		for _, sub := range n.Subscriptions {
			if want := s.flushing(n, sub); want != sub.SynchronousCommit {
				sub.SynchronousCommit = want
				wrong = append(wrong, primary.Link{Node: n.Name, Subscription: sub})
			}
		}
	}
	t := s.task(SetFlushing, "")
	switch {
	case len(wrong) == 0:
		t.Err = nil
	case s.readSince(t.ended):
		s.start(t, t.ended.Add(checkEvery), Action{Links: wrong, Limit: slowLimit})
	}
}

// flushing returns the synchronous_commit that this agent wants a node's subscription to have.
func (s *step) flushing(n topology.NodeState, sub topology.Subscription) string {
	own, off := n.Name == s.node, sub.SynchronousCommit == "off"
	switch {
	case sub.Provider == "" || n.InRecovery:
	case own && slices.Contains(s.Busy, sub.Provider) && !sub.Skipped && quorum.OnReceipt(s.observed(sub.Provider)):
		return "off"
	case off && !n.FlushesOften && (own || sub.Provider == s.node && s.takesWrites() && !quorum.OnReceipt(s.own)):
		return "local"
	}
	return sub.SynchronousCommit
}

// freeSenders does not ask whether the node serves: VACUUM FULL runs on a read-only server too.
func (s *step) freeSenders() {
	if t := s.task(FreeSenders, ""); s.quorumRequired() {
		s.start(t, t.ended.Add(2*checkEvery), Action{Limit: time.Minute})
	}
}
