package primary

import (
	"slices"
	"time"

	"healer/detector"
	"healer/internal/rules/restore"
	"healer/planner"
	"healer/topology"
)

// Sight is a snapshot of what an agent's failure detector knows.
type Sight struct {
	Self     string
	Verdicts []detector.Verdict
	// Agents are the members whose agents are alive. Witnesses are all witnesses in the configuration file.
	Agents, Witnesses []string
	// Patience is how long the agent's own server may be silent when the detector cannot declare it failed, that is, without a
	// majority or during detection.failover_grace.
	Patience time.Duration
}

// own returns the verdict about a node, and this agent's own evidence about it.
func (s Sight) own(node string) (v detector.Verdict, e detector.Evidence) {
	if i := slices.IndexFunc(s.Verdicts, func(v detector.Verdict) bool { return v.Node == node }); i >= 0 {
		v = s.Verdicts[i]
	}
	if i := slices.IndexFunc(v.Evidence, func(e detector.Evidence) bool { return e.Observer == s.Self }); i >= 0 {
		e = v.Evidence[i]
	}
	return v, e
}

// Server returns the identity that this agent's own server had when it last answered.
func (s Sight) Server() topology.Identity {
	_, e := s.own(s.Self)
	return e.Identity
}

// Unwell returns why, according to the detector, the agent's node must not accept writes; empty if it may. Being suspected is not
// enough, or clients would be disconnected at every brief delay.
func (s Sight) Unwell() string {
	v, e := s.own(s.Self)
	switch {
	case v.Life == detector.LifeReturning || v.Open && v.Life != detector.LifeFailed:
		return "it has not rejoined yet"
	case v.Life == detector.LifeUnknown:
		return "its server has not answered yet"
	case v.Life != detector.LifeUp && v.Life != detector.LifeSuspected:
		return "it has " + string(v.Life)
	case e.Kind == detector.Positive || e.Condition == detector.StartingUp || e.Condition == detector.NoPrimary:
		return "its server is down (" + string(e.Condition) + ")"
	case v.Life == detector.LifeSuspected && e.Kind == detector.Silent && e.Lasted >= s.Patience:
		return "its server does not answer (" + string(e.Condition) + ")"
	case s.cutOff():
		return "it is cut off from a majority of the agents, so other nodes may have stopped replicating from it"
	}
	return ""
}

// cutOff reports whether a majority of the members is silent. Members that refuse connections do not count: they are down, and so
// cannot declare this node lost and stop replicating from it.
func (s Sight) cutOff() bool {
	silent := 0
	for _, w := range s.Witnesses {
		if !slices.Contains(s.Agents, w) {
			silent++
		}
	}
	for _, v := range s.Verdicts {
		if _, e := s.own(v.Node); v.Node != s.Self && v.Life != detector.LifeUp && e.Kind == detector.Silent && !slices.Contains(s.Agents, v.Node) {
			silent++
		}
	}
	return silent > (len(s.Verdicts)+len(s.Witnesses))/2
}

// Down are the nodes that are lost, and those whose servers refuse this agent's connections.
func (s Sight) Down() (nodes []string) {
	for _, v := range s.Verdicts {
		if _, e := s.own(v.Node); v.Open || v.Life == detector.LifeLeft || e.Kind == detector.Positive {
			nodes = append(nodes, v.Node)
		}
	}
	return nodes
}

// Failed are the nodes that have been declared failed.
func (s Sight) Failed() (nodes []string) {
	for _, v := range s.Verdicts {
		if v.Life == detector.LifeFailed {
			nodes = append(nodes, v.Node)
		}
	}
	return nodes
}

// Unanswered are the nodes whose servers do not answer this agent.
func (s Sight) Unanswered() (nodes []string) {
	for _, v := range s.Verdicts {
		if _, e := s.own(v.Node); e.Kind == detector.Positive || e.Kind == detector.Silent {
			nodes = append(nodes, v.Node)
		}
	}
	return nodes
}

// Absent reports whether the other nodes may have continued without this agent's node.
func (s Sight) Absent() bool {
	v, _ := s.own(s.Self)
	return v.Open || s.cutOff()
}

// Dead are the nodes whose servers have closed this agent's session and refuse a new one. A firewall that drops packets or
// rejects them by ICMP does not close a session, so it is not mistaken for this.
func (s Sight) Dead() (nodes []string) {
	for _, v := range s.Verdicts {
		if _, e := s.own(v.Node); e.Condition == detector.PostmasterGone && v.Life != detector.LifeUp {
			nodes = append(nodes, v.Node)
		}
	}
	return nodes
}

// Outside returns why a node is not part of the mesh, judging by what Healer has recorded on all servers; empty if it is part of
// it.
func Outside(w planner.World, node string) string {
	n, _ := w.Observation.Node(node)
	_, doubted := w.Doubt(node)
	_, unread := n.Unread()
	switch {
	case n.InRecovery:
		return "its server is a standby"
	case restore.Of(w.Observation).Unfinished():
		return "the cluster is being restored from a backup"
	case w.Observation.Rebuilding(node):
		return "it is being added, rebuilt or readmitted"
	case w.Replaced(node):
		return "it has lost some of its own transactions, which other nodes have already applied"
	case w.Fenced(node) && !pausedForSnapshot(w.Observation, node):
		return "Healer has disabled other nodes' subscriptions to it"
	case doubted && w.Memory[node].Proof.Of != n.Identity:
		return "it was promoted, and is being checked for lost transactions"
	case n.Reachable && !unread && len(n.Subscriptions) == 0:
		return "it subscribes to no other node"
	}
	return ""
}

// pausedForSnapshot reports whether the only fence against a node (a subscription to it that Healer has disabled) is on the
// source of a rebuild. That source briefly fences all its peers to take its snapshot. The peers have missed nothing, and must
// keep their clients. If the node was really lost, the detector's verdict shows that.
func pausedForSnapshot(obs topology.Observation, node string) bool {
	sources := 0
	for _, n := range obs.Nodes {
		_, fence := n.FenceOf(node)
		_, gap := n.GapOf(node)
		_, bar := n.BarOf(node)
		fills := slices.ContainsFunc(n.Bars, func(b topology.Bar) bool { return b.Reason == topology.BarRebuild })
		if gap || bar || fence && !fills {
			return false
		}
		if fence {
			sources++
		}
	}
	return sources == 1
}

// Lag returns the largest number of WAL bytes that the node has yet to apply from any one origin, and that origin. For an origin
// that is unreachable or fenced, the lag is measured against the node that has most of its transactions.
func Lag(obs topology.Observation, node string) (bytes uint64, origin string) {
	n, _ := obs.Node(node)
	for _, o := range obs.Nodes {
		sub, reads := n.From(o.Name)
		if !reads {
			continue
		}
		slot, _ := o.Slot(topology.SlotMesh, node, "")
		has, end := max(sub.Progress, sub.Copied, slot.Confirmed), o.Flushed
		if _, fenced := n.FenceOf(o.Name); fenced || !o.Reachable {
			end, _ = furthest(obs.Nodes, o.Name)
		}
		if behind := uint64(end - min(end, has)); behind > bytes {
			bytes, origin = behind, o.Name
		}
	}
	return bytes, origin
}

// furthest returns the highest replication progress for the origin, and a node that has reached it.
func furthest(nodes []topology.NodeState, origin string) (lsn topology.LSN, node string) {
	for _, n := range nodes {
		if sub, _ := n.From(origin); sub.Progress > lsn {
			lsn, node = sub.Progress, n.Name
		}
	}
	return lsn, node
}
