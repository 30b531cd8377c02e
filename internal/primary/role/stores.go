package role

import (
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/primary"
	"healer/internal/primary/election"
	"healer/internal/rules/quorum"
	"healer/internal/rules/restore"
	"healer/internal/rules/term"
	"healer/topology"
)

// receiveAgainAfter is the pause after a receiver has failed for a lasting reason, because each new one reads the node's backlog again.
const receiveAgainAfter = 15 * time.Second

// confirmsOnReceipt reports whether agents confirm a node's commits themselves. One of an earlier release would take over without what they
// have stored. While an agent is down, the servers' lists show that it was upgraded.
func (s *step) confirmsOnReceipt(writer string) bool {
	if slices.Contains(s.Unrecorded, writer) {
		return false
	}
	return s.Policy.Receivers && s.quorumRequired() && !s.View.SomeOutdated &&
		(s.View.AllStore || slices.ContainsFunc(s.World.Observation.Nodes, quorum.ListsReceivers))
}

// takesWrites reports whether clients are meant to write on the own node.
func (s *step) takesWrites() bool { return !s.Policy.OneWriter || s.answer.Serves != 0 }

func (s *step) keepReceivers() {
	for _, peer := range s.peers() {
		s.keepReceiver(peer)
	}
}

// keepReceiver goes on while no node holds the role, because the clients of the last primary do too.
func (s *step) keepReceiver(from string) {
	writer, goesOn, begins, since := true, true, s.observed(from).Reachable, time.Time{}
	if v := s.View; s.Policy.OneWriter {
		writer = v.Served.Node == from
		goesOn = v.Node == "" || v.Node == from
		begins = v.Stage == election.Serving && v.Node == from
		since = s.announcedAt
	}
	t := s.task(Receive, from)
	sub, reads := s.own.From(from)
	switch {
	case !writer, !reads, s.Stopping, !s.confirmsOnReceipt(from), !s.mayConfirm(sub):
		t.Err = nil
	case t.running != 0:
		t.wanted = goesOn && !t.started.Before(since)
	case begins && s.task(ApplyStored, from).running == 0:
		pause := checkEvery
		if t.stuck() {
			pause = receiveAgainAfter
		}
		if t.began.Before(since) {
			pause = 0
		}
		s.start(t, t.ended.Add(pause), Action{Node: from, Links: []primary.Link{{Node: s.node, Subscription: sub}}})
	}
}

// mayConfirm reports whether the own node follows the provider of a subscription, so that a store could be applied to it.
func (s *step) mayConfirm(sub topology.Subscription) bool {
	obs := s.World.Observation
	_, fenced := s.own.FenceOf(sub.Provider)
	follows := sub.Enabled || sub.TakenOver() && !sub.Relayed() && !term.Holds(sub)
	return follows && !fenced && !s.own.InRecovery && !obs.Rebuilding(s.node) && !slices.Contains(s.World.Lost(), sub.Provider) &&
		quorum.Withheld(s.observed(sub.Provider), s.node, obs) == ""
}

// applyStores waits for the fence, because until then the apply worker may use the replication origin.
func (s *step) applyStores() {
	for _, sub := range s.own.Subscriptions {
		receiver := s.task(Receive, sub.Provider)
		s.readSince(receiver.ended)
		if len(sub.Stores) == 0 || !s.storesCount(sub.Provider) {
			continue
		}
		t := s.task(ApplyStored, sub.Provider)
		_, fenced := s.own.FenceOf(sub.Provider)
		switch {
		case !fenced:
			t.Err = nil
			if s.View.Stage != election.Serving && receiver.running == 0 {
				s.watch(s.servedAt)
			}
		case receiver.running != 0:
		case t.running != 0:
			t.wanted = true
		case s.readSince(latest(t.ended, receiver.ended)) && !s.replaying(sub.Provider):
			s.start(t, t.ended.Add(s.pauseAfter(t)), Action{Links: []primary.Link{{Node: s.node, Subscription: sub}}})
		}
	}
}

// pauseAfter leaves a recovery time to bring from another survivor what cannot be applied from the store.
func (s *step) pauseAfter(t *task) time.Duration {
	if t.stuck() {
		return recheckEvery
	}
	return s.retryPause(t.failingSince)
}

// replaying reports whether a recovery has gone ahead without this node's store. It relies on the survivors' progress to stay as it is.
func (s *step) replaying(origin string) bool {
	return slices.ContainsFunc(s.World.Observation.Nodes, func(n topology.NodeState) bool {
		_, open := n.GapOf(origin)
		return open
	})
}

// storesCount reports whether a provider's term may still include what is stored of it. Once it has ended, that is its tail. The mark
// of a successor that never served ends nothing if the next one has to read the confirmers again.
func (s *step) storesCount(provider string) bool {
	v := s.View
	switch {
	case restore.Of(s.World.Observation).Stage.Reached(restore.Saved): // it would bring back what the restore undoes
		return false
	case !s.Policy.OneWriter:
		return !term.WasDeposed(s.World.Observation, provider) || s.unreadConfirmers([]string{provider}) != ""
	case v.Stage == election.Serving:
		return v.Node == provider
	case term.WasDeposed(s.World.Observation, provider):
		return v.Stage == election.Elected && (v.Served.Node == provider || v.Served.Node == "") && s.unreadConfirmers([]string{provider}) != ""
	}
	return true
}

// ownStoresApplied is also met when that has failed. The node then stays an unread confirmer.
func (s *step) ownStoresApplied(time.Time) string {
	for _, old := range s.tenure.lost {
		sub, _ := s.own.From(old)
		_, fenced := s.own.FenceOf(old)
		if t := s.task(ApplyStored, old); fenced && len(sub.Stores) > 0 && s.storesCount(old) && !s.replaying(old) && !t.stuck() {
			return "it is applying the commits from " + old + " that its agent has stored on disk"
		}
	}
	return ""
}

// awaitedStore returns a lost node of which some agent has a store; empty if there is none.
func (s *step) awaitedStore() string {
	for _, n := range s.World.Observation.Nodes {
		for _, sub := range n.Subscriptions {
			if len(sub.Stores) > 0 && !s.observed(sub.Provider).Reachable {
				return sub.Provider
			}
		}
	}
	return ""
}

// retireStores is a writer's duty, because a store's own agent may be dead, or may have lost it.
func (s *step) retireStores() {
	if !s.takesWrites() || !s.own.Reachable {
		return
	}
	for _, n := range s.World.Observation.Nodes {
		for _, sub := range n.Subscriptions {
			if len(sub.Stores) == 0 || !s.retires(n, sub.Provider) {
				continue
			}
			sub.Stores = slices.DeleteFunc(slices.Clone(sub.Stores), func(mark string) bool { return s.mayGrow(n, mark) })
			if t := s.task(RetireStores, n.Name+" "+sub.Provider); len(sub.Stores) > 0 && (t.running != 0 || s.readSince(t.ended)) {
				s.start(t, t.ended.Add(checkEvery), Action{Links: []primary.Link{{Node: n.Name, Subscription: sub}}})
			}
		}
	}
}

// retires reports whether a node's stores are of this node's commits, or of a tail.
func (s *step) retires(n topology.NodeState, provider string) bool {
	_, fenced := n.FenceOf(provider)
	return s.Policy.OneWriter || provider == s.node || fenced && !s.storesCount(provider)
}

// mayGrow reports whether the receiver of a node's store may still be connected.
func (s *step) mayGrow(n topology.NodeState, mark string) bool {
	store, _ := term.ParseStore(n.Database, mark)
	provider := s.observed(store.Provider)
	_, fenced := n.FenceOf(store.Provider)
	return provider.Receivers[term.ReceiverName(n.Name)] == store.Sender || !provider.Reachable && !fenced
}

// removeStores costs nothing if the agent has none.
func (s *step) removeStores() {
	if t := s.task(RemoveStores, ""); s.own.Reachable && !s.own.InRecovery {
		s.start(t, t.ended.Add(recheckEvery), Action{Limit: slowLimit})
	}
}

// reportStores ignores a receiver's failure once the next one has been running for a while.
func (s *step) reportStores() {
	for _, t := range s.tasks {
		if t.Err == nil {
			continue
		}
		sub, _ := s.own.From(t.subject)
		receiver := t.kind == Receive && (t.running == 0 || s.Now.Sub(t.started) < checkEvery)
		if t.stuck() && (receiver || t.kind == ApplyStored && len(sub.Stores) > 0) {
			cause, remedy := topology.Explained(t.Err)
			s.answer.Findings = append(s.answer.Findings, codes.New("store_failed").Unready(!receiver).Remedy(remedy).
				Findingf("the agent of %s cannot %s: %s", s.node, string(t.kind), cause))
		}
	}
}
