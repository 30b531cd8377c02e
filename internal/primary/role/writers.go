package role

import (
	"cmp"
	"slices"
	"time"

	"healer/internal/primary"
	"healer/planner"
	"healer/topology"
)

// With writers: all, the clients of a lost node may move to any survivor. So each does what a successor does before
// it answers /writable.

// closedLimit is how long a node refuses clients for transactions to which it gets no nearer.
const closedLimit = time.Minute

// survival is what a node has done about the loss of other writers.
type survival struct {
	progress
	// lost are the nodes that were lost at the last step, and open those for which survivalTable is not met yet.
	lost, open []string
	standstill standstill
	closing    closing
}

// closing is since when a node has had a reason to refuse clients.
type closing struct{ since time.Time }

// mayClose reports whether the other nodes get this node's commits without delay. Otherwise its clients would move to a
// node that lacks them, and overwrite what was acknowledged.
func (s *step) mayClose(c *closing, reason string) bool {
	if c.since.IsZero() {
		c.since = s.Now
	}
	delivery := Action{Nodes: []string{s.node}, Subscribers: s.otherWriters(), Limit: nodeLimit}
	return s.ensure(s.task(AwaitApplied, "closing: "+reason), c.since, delivery)
}

// otherWriters are the nodes between which and this one clients may move. Load balancers may reach one that this agent
// does not.
func (s *step) otherWriters() []string {
	return slices.DeleteFunc(without(s.peers(), s.World.Lost()...), func(peer string) bool {
		return s.World.Fenced(peer) || s.World.Observation.Rebuilding(peer) ||
			slices.Contains(s.World.Orders.Policy.Maintenance, peer)
	})
}

// standstill measures for how long a node has applied nothing of some origins.
type standstill struct {
	applied topology.LSN
	since   time.Time
}

// overdue reports whether that has lasted for closedLimit.
func (s *step) overdue(still *standstill, origins []string) bool {
	var applied topology.LSN
	for _, origin := range origins {
		sub, _ := s.own.From(origin)
		applied += sub.Progress
	}
	if still.since.IsZero() || applied != still.applied {
		*still = standstill{applied: applied, since: s.Now}
	}
	return s.reached(still.since.Add(closedLimit))
}

// survivalTable has the conditions under which a node has every commit that the lost writers have acknowledged.
func survivalTable() []row {
	return []row{
		{holds: "enough of a lost writer's confirmers are read", check: func(s *step, _ time.Time) string {
			return s.unreadConfirmers(s.lostAmong(s.survival.open))
		}},
		{holds: "it has all that they have, or that the writer has if that is back", check: (*step).hasWritersTransactions},
		{holds: "it has what the other survivors have committed", check: func(s *step, since time.Time) string {
			return s.applied(s.task(AwaitApplied, "survivors"), s.otherWriters(), since)
		}},
		{holds: "a second reading of the nodes agrees", check: (*step).readAgain},
	}
}

func (s *step) hasWritersTransactions(since time.Time) string {
	lack := primary.Lacks(s.World, s.node, s.survival.open)
	return cmp.Or(lack.Why, s.applied(s.task(AwaitApplied, "survival"), lack.Live, since))
}

// refuseWhileLacking keeps clients from building on rows that a lost node's transactions have yet to change.
func (s *step) refuseWhileLacking() {
	if s.Policy.OneWriter {
		return
	}
	v := &s.survival
	why := s.whyUnproven()
	origins := slices.Clone(v.open)
	for _, peer := range s.peers() {
		_, replaying := s.own.GapOf(peer)
		if !replaying && !s.gone(peer) {
			continue
		}
		if missing := primary.Missing(s.World, s.node, peer); missing != "" {
			why, origins = missing, append(origins, peer)
		}
	}
	if why == "" {
		v.standstill = standstill{}
		v.closing = closing{}
		return
	}
	replaceable := s.quorumRequired() && primary.Ahead(s.World, s.node, origins, without(s.View.Fit, origins...)) != ""
	if s.overdue(&v.standstill, origins) && !replaceable {
		v.closing = closing{}
		return
	}
	s.watch(v.standstill.since)
	// All survivors close for survivalTable, and each opens only with the others' commits.
	if len(v.open) > 0 || s.mayClose(&v.closing, "lacking") {
		s.answer.Lacks = why
	}
}

// whyUnproven passes survivalTable once after each loss.
func (s *step) whyUnproven() string {
	v, lost := &s.survival, without(s.World.Lost(), s.node)
	for _, peer := range without(lost, v.lost...) {
		v.open = append(without(v.open, peer), peer)
		v.progress = progress{began: s.Now}
		v.standstill = standstill{}
	}
	v.lost = lost
	if s.quorumRequired() {
		s.answer.Relies = without(s.peers(), lost...)
	}
	s.readSince(v.began)
	v.open = slices.DeleteFunc(v.open, func(peer string) bool { return !s.provesLoss(peer) })
	if len(v.open) == 0 {
		return ""
	}
	why := s.pass(s.tables.survival, &v.progress, false)
	if why == "" {
		v.open = nil
	}
	return why
}

func (s *step) gone(peer string) bool {
	return !s.observed(peer).Reachable && slices.Contains(s.World.Lost(), peer)
}

// provesLoss reports whether agents find out where a lost writer's acknowledged commits end, which takes fences. If an
// operator has stopped that node or Healer, they do so only for the sake of commits that they have confirmed themselves.
func (s *step) provesLoss(peer string) bool {
	orders := s.World.Orders
	_, reads := s.own.From(peer)
	if s.Policy.OneWriter || s.own.Reachable && !reads || s.World.Observation.Rebuilding(peer) {
		return false
	}
	stored := slices.ContainsFunc(s.World.Observation.Nodes, func(n topology.NodeState) bool {
		sub, _ := n.From(peer)
		return len(sub.Stores) > 0
	})
	paused := slices.Contains(orders.Paused, "") || slices.Contains(orders.Paused, peer)
	planned := s.World.State(peer) == planner.StateLeft || slices.Contains(orders.Policy.Maintenance, peer)
	allowed := orders.Policy.Mode == planner.ModeAuto && !paused && !planned
	return s.quorumRequired() && (allowed || stored || s.World.Fenced(peer))
}

// fenceLostWriters does not leave that to the recovery, which may wait for other plans. It stands in for agents that
// are down.
func (s *step) fenceLostWriters() {
	for _, peer := range s.peers() {
		if !s.gone(peer) || !s.provesLoss(peer) {
			continue
		}
		links := slices.DeleteFunc(primary.Unfenced(s.World, []string{peer}), func(l primary.Link) bool {
			return l.Node != s.node && slices.Contains(s.World.Agents, l.Node)
		})
		t := s.task(Fence, peer)
		t.wanted = true
		if len(links) > 0 && s.readSince(t.ended) {
			s.start(t, t.ended.Add(s.retryPause(t.failingSince)), Action{Links: links})
		}
	}
}

// deposeLostWriters needs the profile under which a rejoin undoes a tail.
func (s *step) deposeLostWriters() {
	for _, peer := range s.peers() {
		if !s.gone(peer) || !s.provesLoss(peer) || !s.Policy.EndsSessions {
			continue
		}
		marks := primary.Depose(s.World.Observation, peer, s.World.Memory[peer].Quorum)
		if t := s.task(Mark, peer); len(marks) > 0 && s.readSince(t.ended) {
			s.start(t, t.ended.Add(checkEvery), Action{Marks: marks, Limit: nodeLimit})
		}
	}
}

// freeWorkers is needed although receivers confirm without a lock, because they may be down, or wait for a subscription.
func (s *step) freeWorkers() {
	if t := s.task(FreeWorkers, ""); s.quorumRequired() && !s.Policy.OneWriter && s.own.Reachable {
		s.start(t, t.ended.Add(checkEvery), Action{Nodes: without(s.reachable(), s.node), Limit: slowLimit})
	}
}
