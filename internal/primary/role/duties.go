package role

import (
	"slices"
	"time"

	"healer/internal/primary/election"
	"healer/internal/rules/restore"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

const (
	// checkEvery is how often a duty checks what could change at any moment, and recheckEvery how often what seldom does.
	checkEvery, recheckEvery = time.Second, 5 * time.Second
)

// duty is something that an agent keeps true, whether or not its node holds the role.
type duty struct {
	holds string
	keep  func(*step)
}

func duties() []duty {
	return []duty{
		{"its own server has no clients that write, unless it is the primary", (*step).closeOwnServer},
		{"nor has a deposed primary, or a server without an agent", (*step).closeOtherServers},
		{"its server's commits wait for the nodes that may confirm them", (*step).keepStandbyNames},
		{"it stores and confirms each writer's commits, while its node follows", (*step).keepReceivers},
		{"its node gets what it has stored of a lost writer", (*step).applyStores},
		{"no reader holds up a takeover", (*step).endBlockers},
		{"no node has a mark for a store that is no longer needed", (*step).retireStores},
		{"it has no store without a mark", (*step).removeStores},
		{"no commit waits with a lock that keeps it from being sent", (*step).freeSenders},
		{"no commits wait for each other's locks across servers", (*step).freeWorkers},
		{"no subscription reads from a lost writer", (*step).fenceLostWriters},
		{"what a lost writer has not acknowledged is marked as its tail", (*step).deposeLostWriters},
		{"its node is not writable while it lacks transactions of a lost writer", (*step).refuseWhileLacking},
		{"nor while it has applied changes out of order", (*step).refuseWhileOvertaken},
		{"it knows whether its server admits clients", (*step).testServer},
		{"a node that was behind goes on once it has applied the old primary's term", (*step).keepOrder},
		{"if all nodes that are up have marks, the latest primary, or a forced node, loses its own", (*step).absolve},
		{"it knows the sequences of the primary", (*step).followSequences},
		{"no migration waits for a confirmation that it prevents itself", (*step).endStuckMigrations},
		{"its server has no setting left that the configuration no longer asks for", (*step).resetSettings},
	}
}

func (s *step) doDuties() {
	if s.Policy.Witness {
		return
	}
	for _, d := range s.tables.duties {
		d.keep(s)
	}
}

// server is what the agent knows about the clients of one node's server.
type server struct {
	// hadClients is the last time at which a client may have connected to it as the primary; zero if none is known.
	hadClients time.Time
	// opening is the last time at which it was about to be made writable.
	opening time.Time
	// identity is the server's last known identity, and startedAt when that was first seen.
	identity  topology.Identity
	startedAt time.Time
	// deposed is set while it is seen as a deposed primary that has not rejoined.
	deposed bool
}

func (s *step) server(node string) *server {
	known := s.servers[node]
	if known == nil {
		known = &server{}
		s.servers[node] = known
	}
	if n := s.observed(node); n.Reachable && n.Identity != known.identity {
		known.identity, known.startedAt = n.Identity, s.Now
	}
	return known
}

// readOnly returns why a server is not known to have been read-only since the given time, if the policy asks for that.
func (s *step) readOnly(node string, since time.Time) string {
	t := s.task(SetReadOnly, node)
	since = latest(since, s.server(node).startedAt)
	switch {
	case !s.Policy.OneWriter || s.keep(t, since, checkEvery, Action{Node: node, Limit: slowLimit}):
		return ""
	case t.stuck():
		return node + " cannot be made read-only (read_only_unset)"
	}
	return node + " is being made read-only"
}

// closed returns why a server may still have clients that write. Their sessions are ended only after the server is read-only,
// because they would connect again.
func (s *step) closed(node string, since time.Time) string {
	if why := s.readOnly(node, since); why != "" {
		return why
	}
	had := s.server(node).hadClients
	if had.IsZero() || !s.Policy.EndsSessions {
		return ""
	}
	ended := s.ensure(s.task(EndSessions, node), had, Action{Node: node, Limit: s.Policy.Drain})
	return unless(ended, "the client sessions on "+node+" are being terminated")
}

// closeOwnServer is needed although a successor closes its predecessor, because it may be unable to reach this server.
func (s *step) closeOwnServer() {
	own, t := s.server(s.node), s.tenure
	opening := s.task(SetWritable, "")
	switch {
	case t != nil && t.opened:
		s.graceUntil = time.Time{}
		if s.hasClients() {
			own.hadClients = s.Now
		}
	case s.keepsClients() || opening.running != 0 || own.opening.Equal(s.Now):
	case t != nil: // a handover waits for the transactions of clients, and may yet be given up
		s.graceUntil = time.Time{}
		s.readOnly(s.node, opening.ended)
	default:
		s.graceUntil = time.Time{}
		s.closed(s.node, opening.ended)
	}
}

// keepsClients reports whether the lease has ended so recently that no other node can have served. The node may get the role
// back, and clients need not notice such a short interruption.
func (s *step) keepsClients() bool {
	t := s.tenure
	switch {
	case s.graceUntil.IsZero():
		return false
	case t == nil:
		return s.View.Node == "" && !s.reached(s.graceUntil)
	}
	return s.View.Served == s.View.Term && len(t.predecessors) == 0 && !s.reached(t.wonAt.Add(s.Policy.Lease))
}

// closeOtherServers leaves the last primary alone until another node serves, so that clients outlast the loss of agents.
func (s *step) closeOtherServers() {
	obs := s.World.Observation
	for _, n := range obs.Nodes {
		if n.Name == s.View.Node || n.Name == s.node || !n.Reachable || n.InRecovery || obs.Rebuilding(n.Name) {
			continue
		}
		known, deposed := s.server(n.Name), s.World.Fenced(n.Name) && term.WasDeposed(obs, n.Name)
		if deposed && !known.deposed {
			known.hadClients = s.Now
		}
		known.deposed = deposed
		unattended := s.Policy.OneWriter && s.View.Stage == election.Serving && !slices.Contains(s.World.Agents, n.Name)
		if deposed || unattended {
			s.closed(n.Name, s.Now.Add(-slowLimit-checkEvery))
		}
	}
}

// endBlockers does what a hot standby does about its readers, but sooner, because clients have no primary meanwhile.
// The elected node stands in for agents that are down.
func (s *step) endBlockers() {
	v := s.View
	takingOver := v.Stage == election.Elected && v.Node != v.Served.Node
	vacant := v.Stage != election.Serving && s.World.Fenced(v.Served.Node)
	if !s.Policy.OneWriter || !takingOver && !vacant {
		return
	}
	for _, node := range without(s.reachable(), v.Served.Node) {
		unattended := s.tenure != nil && !slices.Contains(s.World.Agents, node)
		if node == s.node || unattended {
			t := s.task(EndBlockers, node)
			s.start(t, latest(s.servedAt, t.ended).Add(checkEvery), Action{Node: node, Limit: slowLimit})
		}
	}
}

// followSequences is needed because the primary may be lost at any moment, and its successor must not give the same numbers again.
func (s *step) followSequences() {
	if v := s.View; v.Stage == election.Serving && v.Node != s.node && s.endsTerms() {
		t := s.task(FollowSequences, v.Node)
		s.start(t, t.started.Add(checkEvery), Action{Node: v.Node})
	}
}

// endStuckMigrations breaks the deadlock caused by a migration that the event triggers did not record. Its rows stop the links,
// so no subscriber confirms its commit. Until the commit is confirmed, the catalogs do not show the change, so Healer cannot
// apply it on the subscribers. Terminating the waiting session makes the change visible.
func (s *step) endStuckMigrations() {
	orders := s.World.Orders
	if s.SchemaStopsLinks && s.writable.noQuorum != "" && orders.Policy.Mode == planner.ModeAuto && len(orders.Paused) == 0 {
		s.keep(s.task(EndMigrations, ""), time.Time{}, checkEvery, Action{Limit: slowLimit})
	}
}

// resetSettings looks again whenever the primary changes, because an agent that still has the old configuration makes its
// predecessor read-only.
func (s *step) resetSettings() {
	if s.observesOnly() || !s.own.Reachable || s.own.InRecovery {
		return
	}
	since := latest(s.server(s.node).startedAt, s.announcedAt)
	closedByPlan := planner.WasFoundEmpty(s.node, s.World.Observation) || restore.Of(s.World.Observation).Unfinished()
	if !s.Policy.OneWriter && !closedByPlan {
		s.ensure(s.task(ResetReadOnly, ""), since, Action{Limit: slowLimit})
	}
	if set := s.task(SetStandbyNames, ""); !s.Policy.Quorum && set.running == 0 {
		s.ensure(s.task(ResetStandbyNames, ""), latest(since, s.quorumAt), Action{Limit: slowLimit})
	}
}
