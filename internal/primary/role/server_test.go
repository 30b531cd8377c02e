package role_test

import (
	"slices"

	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/topology"
)

// commit is a client's transaction. Each builds on the one before, as the increments of a counter do, so a server's rows are
// described by its last commit.
type commit struct {
	parent *commit
	// number is what it has taken from the sequence.
	depth, number int
	// lsn is its place in the log of the node with the index origin.
	origin, lsn int
	// appliedOn has a bit for each server on which it has taken effect.
	appliedOn uint
}

// includes reports whether rows that end with c have the other commit.
func (c *commit) includes(other *commit) bool {
	for c.depth > other.depth {
		c = c.parent
	}
	return c == other
}

// subscription is one server's subscription to another.
type subscription struct {
	// progress is how much of the provider's log it has applied, and confirmed how much of that the provider knows.
	progress, confirmed int
	fenced, held        bool
	// disabled is set by a rebuild of its node, and copied is how much of the log has come with the rebuild's snapshot.
	disabled bool
	copied   int
	// starved keeps it from receiving anything, and unreceived does the same to its agent's receiver.
	starved, unreceived bool
	// stores are the marks of its agent's stores. fencedAt is when it last was not fenced.
	stores    []string
	fencedAt  int
	overtaken []string
}

// server is a model of PostgreSQL.
type server struct {
	up     bool
	starts int64
	// head is its last commit, log those of its own clients, and waiting those whose clients wait for a confirmation.
	head         *commit
	log, waiting []*commit
	from         []subscription
	sequence     int
	// schema counts the schema changes that it has, and that no trigger has recorded.
	schema int
	marks  []topology.Owed
	terms  []term.Record
	// decided is where its latest tail ends.
	decided int
	bars    []topology.Bar
	// It applies nothing while it refuses the next commit, or while a reader holds a lock.
	refuses, reader bool

	readOnly bool
	names    quorum.Names
	setting  string
	// session is set while a client has a transaction open that can write.
	session  bool
	prepared []string
	// With a typo in its configuration, a reload changes nothing. refusingSince is since when it admits no client, or 0.
	typo          bool
	refusingSince int
	// Either keeps every commit from being confirmed.
	catalogLocked, deadlocked bool
}

func (n *node) crash() {
	n.up, n.session, n.waiting, n.refusingSince = false, false, nil, 0
}

func (w *world) startServer(n *node) {
	if !n.up {
		n.up, n.readOnly, n.typo = true, w.policy.OneWriter, false
		n.starts++
	}
}

func (n *node) identity() topology.Identity {
	return topology.Identity{SystemID: uint64(n.index + 1), Timeline: 1, StartedAt: n.starts}
}

// reaches reports whether a process on this host gets answers from the other's server.
func (n *node) reaches(other *node) bool {
	return other.up && !other.stalled && !n.stalled && n.side == other.side
}

// apply skips a commit whose rows are missing, as an apply worker does.
func (n *node) apply(c *commit) {
	if c.parent == n.head {
		n.head = c
		c.appliedOn |= 1 << n.index
	}
}

func (n *node) streams(from *node) bool {
	sub := n.from[from.index]
	return n != from && n.up && n.reaches(from) && sub.enabled() && !sub.starved
}

func (s *subscription) enabled() bool { return !s.fenced && !s.held && !s.disabled }

func (n *node) applies() bool { return !n.refuses && !n.reader }

func (w *world) replicate() {
	for _, to := range w.nodes {
		for _, from := range w.nodes {
			sub := &to.from[from.index]
			if !sub.fenced {
				sub.fencedAt = w.now
			}
			if !to.streams(from) || !to.applies() || w.chance(3) {
				continue
			}
			for ; sub.progress < len(from.log) && !w.awaitsEarlier(to, from.log[sub.progress]); sub.progress++ {
				to.apply(from.log[sub.progress])
			}
			sub.confirmed = sub.progress
		}
	}
}

// runClients lets clients connect wherever they would, commit, and get their acknowledgements.
func (w *world) runClients() {
	for _, n := range w.nodes {
		if !n.up || n.stalled {
			continue
		}
		if n.session && !w.clientsIdle && w.chance(4) {
			w.commit(n)
		}
		found := w.policy.OneWriter && !n.readOnly || w.balanced == n
		n.session = n.session || found && n.refusingSince == 0
		n.waiting = slices.DeleteFunc(n.waiting, func(c *commit) bool { return w.acknowledge(n, c) })
	}
}

func (w *world) commit(n *node) {
	n.sequence++
	c := &commit{parent: n.head, depth: n.head.depth + 1, number: n.sequence, origin: n.index, lsn: len(n.log) + 1}
	n.apply(c)
	n.log, n.waiting, n.session = append(n.log, c), append(n.waiting, c), false
}

// acknowledge tells the client "committed" if enough subscriptions have confirmed, and checks that one server could have said so.
func (w *world) acknowledge(n *node, c *commit) bool {
	confirmations := 0
	for _, peer := range w.nodes {
		if peer.streams(n) && peer.from[n.index].confirmed >= c.lsn && slices.Contains(n.names.List, peer.name) {
			confirmations++
		}
		if s := peer.receiving(n); s != nil && len(s.commits) >= c.lsn && slices.Contains(n.names.List, term.ReceiverName(peer.name)) {
			confirmations++
		}
	}
	if confirmations < n.names.Needed || n.catalogLocked || n.deadlocked {
		return false
	}
	w.acknowledgedAt = w.now
	switch {
	case !w.promised || w.acknowledged.includes(c):
	case !c.includes(w.acknowledged):
		w.fail("%s acknowledges a commit without an earlier one that was acknowledged", n.name)
	case c.number <= c.parent.number && !w.tenant:
		w.fail("%s gives the number %d again", n.name, c.number)
	case w.policy.Quorum && 2*w.copies(c) < len(w.nodes):
		w.fail("%s acknowledges a commit that only %d nodes have", n.name, w.copies(c))
	default:
		w.acknowledged = c
	}
	return true
}

func (w *world) copies(c *commit) (count int) {
	for _, n := range w.nodes {
		if n.head.includes(c) || n.hasStored(c) {
			count++
		}
	}
	return count
}

// read returns what an agent on the host sees of a server.
func (w *world) read(host, n *node) topology.NodeState {
	if !host.reaches(n) {
		return topology.NodeState{Name: n.name}
	}
	state := topology.NodeState{
		Name: n.name, Reachable: true, Identity: n.identity(), Flushed: topology.LSN(len(n.log)), StandbyNames: n.setting, Owed: slices.Clone(n.marks),
		Bars:          slices.Clone(n.bars),
		Receivers:     map[string]uint32{},
		Subscriptions: make([]topology.Subscription, 0, len(w.nodes)-1), Slots: make([]topology.Slot, 0, len(w.nodes)-1),
	}
	for _, r := range n.terms {
		state.Terms = append(state.Terms, r.Name(state.Database))
	}
	for _, peer := range w.nodes {
		if peer == n {
			continue
		}
		from := n.from[peer.index]
		sub := topology.Subscription{Name: n.name, Provider: peer.name, Enabled: from.enabled(), Progress: topology.LSN(from.progress)}
		sub.Stores = slices.Clone(from.stores)
		sub.Overtaken = from.overtaken
		if w.applying(n, peer) {
			sub.Worker = topology.WorkerBusy
		}
		if s := peer.receiving(n); s != nil {
			state.Receivers[term.ReceiverName(peer.name)] = s.Sender
		}
		if from.held {
			sub.Takeover.Cause = term.Held
		}
		if from.fenced {
			state.Fences = append(state.Fences, topology.Fence{Subscription: n.name, Origin: peer.name})
		}
		state.Subscriptions = append(state.Subscriptions, sub)
		if host.disk.read>>peer.index&1 == 0 {
			continue
		}
		state.Slots = append(state.Slots, topology.Slot{
			Name: peer.name, Kind: topology.SlotMesh, To: peer.name, Active: peer.streams(n), Confirmed: topology.LSN(peer.from[n.index].confirmed),
		})
	}
	return state
}

func (w *world) observe(host *node) topology.Observation {
	obs := topology.Observation{Nodes: make([]topology.NodeState, len(w.nodes))}
	for i, n := range w.nodes {
		if host.reaches(n) {
			host.disk.read |= 1 << i
		}
	}
	for i, n := range w.nodes {
		obs.Nodes[i] = w.read(host, n)
	}
	return obs
}
