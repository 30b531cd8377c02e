package topology

import "slices"

// NodeState is what was read from one server at one time. If Reachable is false, only Name and Problem are valid. The other
// fields are then unknown, not empty.
type NodeState struct {
	Name      string `json:"name"`
	Reachable bool   `json:"reachable"`
	// Problem says why the node could not be read.
	Problem string `json:"problem,omitempty"`

	// Engine is the node's replication engine, as named in the configuration file; empty for native replication or if unknown.
	Engine string `json:"engine,omitempty"`

	// Database is current_database(). The names of slots and marks include it, because all databases of a
	// server share one namespace for them.
	Database string `json:"database"`

	Identity Identity `json:"identity"`
	// Proven is the last server instance that is marked as having lost no transactions; zero if there is none.
	Proven Identity `json:"proven,omitzero"`
	// Forks is the server's timeline history, oldest first; empty on
	// timeline 1.
	Forks []Fork `json:"forks,omitempty"`
	// Version is server_version_num, such as 180004.
	Version int `json:"version"`
	// InRecovery is pg_is_in_recovery(): a standby takes no part.
	InRecovery bool `json:"in_recovery"`
	// Flushed is pg_current_wal_flush_lsn().
	Flushed LSN `json:"flushed"`
	// Checkpoint is the start of the server's latest checkpoint record (pg_control_checkpoint().checkpoint_lsn). A server that
	// restarts on the same timeline has a shutdown or end-of-recovery checkpoint at the end of the WAL that it found (xlog.c,
	// StartupXLOG). So all WAL from before the restart precedes this position.
	Checkpoint LSN `json:"checkpoint,omitempty"`
	// Clock is zero if it was not read.
	Clock ClockReading `json:"-"`
	// StandbyNames is synchronous_standby_names. FlushesOften is set if wal_writer_delay is so short that apply workers confirm
	// commits promptly without flushing each.
	StandbyNames string `json:"-"`
	FlushesOften bool   `json:"-"`
	// Receivers has the process id of each walsender through which an agent confirms the node's commits, by its application_name.
	Receivers map[string]uint32 `json:"-"`
	// Terms has the marks that name the latest primary.
	Terms []string `json:"-"`

	Subscriptions []Subscription `json:"subscriptions"`
	Slots         []Slot         `json:"slots"`
	Fences        []Fence        `json:"fences"`
	Gaps          []GapMark      `json:"gaps"`
	Bars          []Bar          `json:"bars,omitempty"`
	Owed          []Owed         `json:"owed,omitempty"`
	Duplicates    []Duplicate    `json:"duplicates,omitempty"`
	// Applying lists the origins for which a recovery currently holds the apply lock on this node.
	Applying []string  `json:"applying,omitempty"`
	Findings []Finding `json:"findings,omitempty"`
	// Schema is nil unless it was read for a plan.
	Schema *Schema `json:"schema,omitempty"`
}

// From returns the node's subscription to provider.
func (n NodeState) From(provider string) (Subscription, bool) {
	i := slices.IndexFunc(n.Subscriptions, func(s Subscription) bool { return s.Provider == provider })
	if i < 0 {
		return Subscription{}, false
	}
	return n.Subscriptions[i], true
}

// Authors maps the origin names in the node's commit records to the nodes that first committed those transactions. The keys are
// names of replication origins, or a WriterName for IDs that have no replication origin.
func (n NodeState) Authors() map[string]string {
	m := make(map[string]string, len(n.Subscriptions))
	for _, s := range n.Subscriptions {
		if s.Provider == "" {
			continue
		}
		m[s.Origin] = s.Provider
		if s.Writer != 0 {
			m[WriterName(s.Writer)] = s.Provider
		}
	}
	return m
}

// FenceOf returns this node's record (a mark) that Healer has disabled its subscription to origin.
func (n NodeState) FenceOf(origin string) (Fence, bool) {
	i := slices.IndexFunc(n.Fences, func(f Fence) bool { return f.Origin == origin })
	if i < 0 {
		return Fence{}, false
	}
	return n.Fences[i], true
}

// GapOf returns the mark of an unverified recovery of origin on this node.
func (n NodeState) GapOf(origin string) (GapMark, bool) {
	i := slices.IndexFunc(n.Gaps, func(g GapMark) bool { return g.Origin == origin })
	if i < 0 {
		return GapMark{}, false
	}
	return n.Gaps[i], true
}

// BarOf returns the mark on this node that bars another node from rejoining. If there are several, that of a rebuild takes
// precedence, then that of a readmission.
func (n NodeState) BarOf(node string) (bar Bar, found bool) {
	rank := func(b Bar) int { return slices.Index([]string{BarReadmit, BarRebuild}, b.Reason) }
	for _, b := range n.Bars {
		if b.Node == node && (!found || rank(b) > rank(bar)) {
			bar, found = b, true
		}
	}
	return bar, found
}

// OwedTo returns the marks of pending comparisons with the given node.
func (n NodeState) OwedTo(node string) (out []Owed) {
	for _, o := range n.Owed {
		if o.Node == node {
			out = append(out, o)
		}
	}
	return out
}

// Slot returns the slot of that kind which is kept for peer to; for a clone,
// of the recovery of origin.
func (n NodeState) Slot(kind SlotKind, to, origin string) (Slot, bool) {
	i := slices.IndexFunc(n.Slots, func(s Slot) bool {
		return s.Kind == kind && s.To == to && s.Origin == origin
	})
	if i < 0 {
		return Slot{}, false
	}
	return n.Slots[i], true
}

// LacksSlot reports whether the node has no slot of that name, or one that has lost its WAL.
func (n NodeState) LacksSlot(name string) bool {
	return !slices.ContainsFunc(n.Slots, func(s Slot) bool { return s.Name == name && s.WALStatus != "lost" })
}

// ProvidersKnown reports whether the provider of each subscription is known.
func (n NodeState) ProvidersKnown() bool {
	return !slices.ContainsFunc(n.Subscriptions, func(s Subscription) bool { return s.Provider == "" })
}

// UnknownTo returns a subscription that might read from provider: one whose provider is unknown, if the node has no known
// subscription to provider.
func (n NodeState) UnknownTo(provider string) (Subscription, bool) {
	i := slices.IndexFunc(n.Subscriptions, func(s Subscription) bool { return s.Provider == "" })
	if _, reads := n.From(provider); reads || i < 0 || n.Name == provider {
		return Subscription{}, false
	}
	return n.Subscriptions[i], true
}

// Unread returns the finding that prevented the node's subscriptions from being read. If there is one, an empty Subscriptions
// does not mean that the node has none.
func (n NodeState) Unread() (Finding, bool) {
	i := slices.IndexFunc(n.Findings, func(f Finding) bool {
		return f.Blocking && slices.Contains([]string{"version", "engine_missing", "engine_unread"}, f.Code)
	})
	if i < 0 {
		return Finding{}, false
	}
	return n.Findings[i], true
}

// Blocked returns the first finding that keeps the node out of recoveries.
func (n NodeState) Blocked() (Finding, bool) {
	i := slices.IndexFunc(n.Findings, func(f Finding) bool { return f.Blocking })
	if i < 0 {
		return Finding{}, false
	}
	return n.Findings[i], true
}

// Observation is one reading of the whole mesh. The nodes are not read at the same instant, so a decision that needs stable
// progress values must disable the subscriptions first.
type Observation struct {
	Cluster string `json:"cluster"`
	// Nodes has one entry for each configured node, sorted by name.
	Nodes []NodeState `json:"nodes"`
}

// ProvidersKnown reports whether the providers of all subscriptions on all nodes are known.
func (o Observation) ProvidersKnown() bool {
	return !slices.ContainsFunc(o.Nodes, func(n NodeState) bool { return !n.ProvidersKnown() })
}

// Node returns the state of the named node.
func (o Observation) Node(name string) (NodeState, bool) {
	i := slices.IndexFunc(o.Nodes, func(n NodeState) bool { return n.Name == name })
	if i < 0 {
		return NodeState{}, false
	}
	return o.Nodes[i], true
}

// Rebuilding reports whether the node is recorded on the servers as being rebuilt or readmitted.
func (o Observation) Rebuilding(node string) bool {
	return o.Barred(node, BarRebuild) || o.Barred(node, BarReadmit)
}

// Barred reports whether any node bars this one for that reason.
func (o Observation) Barred(node, reason string) bool {
	return slices.ContainsFunc(o.Nodes, func(n NodeState) bool {
		bar, ok := n.BarOf(node)
		return ok && bar.Reason == reason
	})
}

// Names returns the configured nodes' names in order.
func (o Observation) Names() []string {
	names := make([]string, len(o.Nodes))
	for i, n := range o.Nodes {
		names[i] = n.Name
	}
	return names
}

// Memory is what an agent records about a node while it is up, because it cannot be read once the node is lost.
type Memory struct {
	// Identity is the last identity that was read from the node.
	Identity Identity `json:"identity"`
	// Flushed is the last flushed LSN that was read from the node.
	Flushed LSN `json:"flushed"`
	// End is the furthest known end of the node's WAL, whichever agent reported it.
	End LogEnd `json:"end,omitzero"`
	// Confirmed has, for each peer, the highest confirmed_flush_lsn seen on the node's slot for that peer. It is the lower
	// bound of the gap for a peer that has never applied a transaction of the node.
	Confirmed map[string]LSN `json:"confirmed"`
	// Applied has, for each peer, a position in the node's WAL that the peer had applied while the server instance in Identity
	// was still running. It is kept only for subscriptions with an OID, because only these can be recognised later.
	Applied map[string]Applied `json:"applied,omitempty"`
	// Rewound is the evidence that the node has lost transactions which others have applied; nil if there is none.
	Rewound *Rewound `json:"rewound,omitempty"`
	// Quorum is the node's last seen quorum commit setting; zero if its commits did not wait for other nodes.
	Quorum Quorum `json:"quorum,omitzero"`
	// Proof is the result of the last check for lost transactions. It need not be stored, because Identity keeps its old value
	// until a check has passed.
	Proof Proof `json:"-"`
}

// Quorum says that a node acknowledges a commit only when Needed of the Members have it.
type Quorum struct {
	Needed  int      `json:"needed"`
	Members []string `json:"members"`
	// Since is the position in the node's WAL at which this setting was first seen. Earlier commits may have waited for other
	// members, or for none. It becomes 0 once enough Members have confirmed that position.
	Since LSN `json:"since,omitzero"`
	// Waived is set if an operator has since allowed the node to commit without the quorum.
	Waived bool `json:"waived,omitempty"`
	// MissedTables is set if one of the Members did not receive all tables, or may not have because the node failed to
	// record its schema changes. It confirms commits without their rows of those.
	MissedTables bool `json:"missed_tables,omitempty"`
}

// Server returns the best known identity of the node, which is unknown if no agent has ever read it. The identity that the
// node's own agent reported (End) is only a fallback: it may be that of a server that came back under the same name, so it
// proves nothing about a returned node.
func (m Memory) Server() Identity {
	if m.Identity.Known() {
		return m.Identity
	}
	return m.End.Identity
}

// Applied is the position up to which a subscription has applied a node's WAL.
type Applied struct {
	// Subscription is the oid of the subscription.
	Subscription uint32 `json:"subscription"`
	LSN          LSN    `json:"lsn"`
}

// Rewound is the evidence that a server was restarted from an older state. It then reuses LSNs that other nodes have already
// applied as different transactions.
type Rewound struct {
	// Identity is the server's identity when this was detected.
	Identity Identity `json:"identity"`
	// Why explains the evidence to an operator.
	Why string `json:"why"`
	// Readers has, by node, the OID of each subscription that had applied the lost transactions.
	Readers map[string]uint32 `json:"readers"`
}
