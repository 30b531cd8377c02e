package role_test

import (
	"slices"
	"time"

	"healer/internal/primary/election"
	"healer/internal/primary/ladder"
	"healer/internal/primary/role"
	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// disk is an agent's data directory.
type disk struct {
	votes    election.Memory
	caughtUp *topology.Identity
	// stores are keyed by their marks.
	stores map[string]*store
	// read has a bit for each server that the agent has ever read. It knows only those servers' slots.
	read uint
}

// agent runs the real election, role and ladder. Its failure detector and its actions are models.
type agent struct {
	election *election.Election
	role     *role.Role
	in       role.Input
	answer   role.Answer
	running  []*action
	// receivers are by their providers' indexes.
	receivers []*store
	ladder    ladder.Ladder
	rebuild   *rebuild
	// silentFor counts, for each server, the ticks since it last answered.
	silentFor []int
	// news is set if an input of the role has changed.
	news bool
}

// action takes effect when it is due, and its result arrives a little later.
type action struct {
	role.Action
	began     time.Time
	due       int
	cancelled bool
	// goal is how long each server's log was when the action began.
	goal   []int
	result *role.Result
	seen   topology.Observation
}

func (w *world) startAgent(n *node) {
	if n.agent != nil {
		return
	}
	if n.disk.stores == nil {
		n.disk.stores = map[string]*store{}
	}
	rules := election.Rules{Self: n.name, Nodes: w.names, Lease: lease, Grace: lease}
	n.agent = &agent{
		election:  election.New(rules, n.disk.votes, w.rand.Uint32()|1, w.clock()),
		role:      role.New(n.name, role.Saved{Served: n.disk.votes.Served, CaughtUp: n.disk.caughtUp}, lease, w.clock()),
		receivers: make([]*store, len(w.nodes)),
		silentFor: make([]int, len(w.nodes)),
	}
	n.role.Remove(w.removed)
}

func (n *node) awake() bool { return n.agent != nil && !n.stalled }

func (n *node) hears(other *node) bool { return other.awake() && n.side == other.side }

func (w *world) hasMajority(n *node) bool {
	heard := 0
	for _, other := range w.nodes {
		if n.hears(other) {
			heard++
		}
	}
	return 2*heard > len(w.nodes)
}

func (w *world) stateOf(n, by *node) planner.State {
	switch silent := by.silentFor[n.index]; {
	case silent == 0:
		return planner.StateUp
	case silent > 5 && w.hasMajority(by):
		return planner.StateFailed
	}
	return "suspected"
}

// detect is the failure detector.
func (w *world) detect(n *node) {
	in := &n.in
	in.World.Lives, in.World.Agents, in.Probes.Unanswered = in.World.Lives[:0], in.World.Agents[:0], nil
	for _, other := range w.nodes {
		n.silentFor[other.index]++
		if n.reaches(other) {
			n.silentFor[other.index] = 0
		} else {
			in.Probes.Unanswered = append(in.Probes.Unanswered, other.name)
		}
		if n.hears(other) {
			in.World.Agents = append(in.World.Agents, other.name)
		}
		in.World.Lives = append(in.World.Lives, planner.Life{Node: other.name, State: w.stateOf(other, n)})
	}
	was := in.Probes
	in.Probes.Server, in.Probes.Unwell = n.identity(), ""
	if !n.up {
		in.Probes.Unwell = "its server is down"
	}
	n.news = n.news || was.Server != in.Probes.Server || was.Unwell != in.Probes.Unwell
}

func (w *world) runAgent(n *node) {
	now := w.clock()
	w.detect(n)
	if now.Sub(n.in.ReadAt) >= time.Second { // the reconcile loop
		n.in.World.Observation, n.in.ReadAt, n.news = w.observe(n), now.Add(-time.Millisecond), true
	}
	n.running = slices.DeleteFunc(n.running, func(a *action) bool { return w.advance(n, a) })
	if view := n.election.View(now); n.news || !view.Equal(n.in.View) || !now.Before(n.answer.Wake) {
		w.stepRole(n, view)
	}
	w.climb(n)
	n.election.Step(election.Senses{Fit: n.answer.Fit}, now)
	if memory, unsaved := n.election.Unsaved(); unsaved {
		n.disk.votes = memory
		n.election.Saved(memory)
	}
	if (w.now+n.index)%3 != 0 && !n.election.Due(now) {
		return
	}
	ballot := n.election.Ballot(now)
	for _, to := range w.nodes {
		if n.hears(to) && !w.glitch() {
			to.election.Hear(n.name, ballot, now)
		}
	}
}

func (w *world) stepRole(n *node, view election.View) {
	in := &n.in
	in.Now, in.View, in.Policy, in.World.Self, in.World.Orders = w.clock(), view, w.policy, n.name, w.orders
	in.Balancers = role.Balancers{}
	if !w.policy.OneWriter && !w.tenant {
		in.Balancers = role.Balancers{Any: true, Follow: true, Misled: w.balanced == n, Elsewhere: w.balanced != n && w.balanced != nil}
	}
	answer, actions := n.role.Step(*in)
	if answer.NotWritable != n.answer.NotWritable {
		w.trace(n, "is not writable because:", answer.NotWritable)
	}
	n.answer, in.Results, in.Requests, n.news = answer, in.Results[:0], nil, false
	w.replies = append(w.replies, answer.Replies...)
	for _, a := range actions {
		w.dispatch(n, a)
	}
}

func (w *world) dispatch(n *node, a role.Action) {
	switch a.Kind {
	case role.Serve:
		n.election.Serve(a.Win, a.Term.Number)
	case role.Withdraw:
		w.trace(n, "is elected, but", a.Text)
		n.election.Withdraw(a.Win, a.Text)
	case role.Yield:
		w.trace(n, "yields to", a.Node)
		n.election.Yield(a.Node, w.clock())
	case role.ForgetPredecessors:
		n.election.ForgetPredecessors(a.Win)
	case role.Announce:
	case role.Cancel:
		n.running[slices.IndexFunc(n.running, func(r *action) bool { return r.ID == a.ID })].cancelled = true
	default:
		started := &action{Action: a, began: w.clock()}
		if w.glitch() {
			started.due = w.now + w.rand.IntN(8)
		}
		if a.Kind == w.slow {
			started.due = w.now + 3*second
		}
		n.running = append(n.running, started)
		if started.due == 0 {
			w.advance(n, started)
		}
	}
}

// advance takes an action a step further, and reports whether its result has arrived.
func (w *world) advance(n *node, a *action) bool {
	broken := topology.Fault{Class: topology.Transient, Code: "timeout"}
	switch {
	case a.result != nil:
		if a.Kind == role.Observe && a.result.Err == nil && a.began.After(n.in.ReadAt) {
			n.in.World.Observation, n.in.ReadAt = a.seen, a.began
		}
		if a.Kind == role.Receive {
			w.endReceiver(n, w.node(a.Node))
		}
		n.in.Results, n.news = append(n.in.Results, *a.result), true
		return true
	case w.now < a.due:
	case a.cancelled && (a.goal != nil || w.chance(2)), a.Limit > 0 && w.clock().Sub(a.began) > a.Limit, w.glitch():
		a.result = &role.Result{ID: a.ID, Err: new(broken)}
	case !w.waits(n, a):
		a.result = &role.Result{ID: a.ID}
		if !w.perform(n, a) || w.glitch() { // the result is lost
			*a.result = role.Result{ID: a.ID, Err: new(broken)}
		}
	}
	return false
}

// waits reports whether an action that waits for other nodes has to go on waiting.
func (w *world) waits(n *node, a *action) bool {
	switch a.Kind {
	case role.Receive:
		return w.receive(n, a)
	case role.RetireStores:
		return w.retirementWaits(n, a)
	case role.ApplyStored:
		return n.reader
	case role.AwaitApplied, role.AwaitSchema:
	default:
		return false
	}
	for _, origin := range w.nodes[len(a.goal):] {
		a.goal = append(a.goal, len(origin.log))
	}
	return slices.ContainsFunc(a.Nodes, func(name string) bool {
		from := w.node(name)
		if a.Kind == role.AwaitSchema {
			return slices.ContainsFunc(w.nodes, func(to *node) bool { return to.schema < from.schema })
		}
		return n.reaches(from) && slices.ContainsFunc(a.Subscribers, func(to string) bool {
			sub := w.node(to).from[from.index]
			return to != name && !sub.fenced && (sub.starved || sub.confirmed < a.goal[from.index])
		})
	})
}

// perform has an action's effect. It returns false if a server does not answer.
func (w *world) perform(n *node, a *action) bool {
	res, all := a.result, true
	each := func(name string, do func(*node)) {
		if on := w.node(name); n.reaches(on) {
			do(on)
		} else {
			all = false
		}
	}
	switch a.Kind {
	case role.Observe:
		a.seen = w.observe(n)
	case role.SaveCaughtUp:
		n.disk.caughtUp = &a.Server
	case role.RecordTerm:
		each(a.Node, func(on *node) { on.recordTerm(a.Term) })
	case role.Mark, role.Unmark, role.Fence:
		w.trace(n, "does", string(a.Kind))
		return w.onMarks(n, a)
	case role.AwaitApplied, role.AwaitSchema:
		for _, name := range a.Nodes {
			each(name, func(*node) {})
		}
	case role.FollowSequences:
		each(a.Node, func(primary *node) { n.sequence = max(n.sequence, primary.sequence) })
	case role.SetReadOnly:
		each(a.Node, func(on *node) {
			res.WasWritable = !on.readOnly && !on.typo
			res.Err = on.reload(!on.readOnly, func() { on.readOnly = true })
		})
	case role.RetireStores:
		sub := a.Links[0].Subscription
		each(a.Links[0].Node, func(on *node) { on.from[w.node(sub.Provider).index].unmark(sub.Stores...) })
	case role.EndBlockers:
		each(a.Node, func(on *node) { on.reader = false })
	case role.EndSessions:
		each(a.Node, w.endSessions)
	default:
		each(n.name, func(*node) { w.onOwnServer(n, a) })
	}
	return all
}

func (w *world) endSessions(n *node) {
	w.trace(n, "loses its sessions", "")
	if n.session {
		w.aborted++
	}
	n.session, n.waiting = false, nil
}

func (n *node) reload(needed bool, change func()) error {
	if needed && n.typo {
		return topology.Faultf(topology.Permanent, "reload", "postgresql.conf has an error")
	}
	change()
	return nil
}

func (w *world) onOwnServer(n *node, a *action) {
	res := a.result
	switch a.Kind {
	case role.SetWritable:
		if n.election.View(w.clock()).Win != a.Win {
			res.Err = topology.Faultf(topology.Transient, "not_elected", "the lease has ended")
			return
		}
		res.Err = n.reload(n.readOnly, func() { n.readOnly = false })
	case role.ResetReadOnly:
		res.Err = n.reload(n.readOnly, func() { n.readOnly = false })
	case role.Reload:
		res.Err = n.reload(true, func() {})
	case role.SetStandbyNames, role.ResetStandbyNames:
		w.trace(n, "lists", a.Text)
		res.Err = n.reload(n.setting != a.Text, func() { n.setting, n.names = a.Text, quorum.Parse(a.Text) })
	case role.Connect:
		if n.refusingSince != 0 {
			res.Why = "its server is shutting down"
		}
	case role.ReadSessions:
		res.Sessions = role.Sessions{Now: w.clock(), Prepared: n.prepared}
		if n.session || len(n.waiting) > 0 {
			res.Sessions.Writers = []int{1}
		}
	case role.ApplyStored:
		w.applyStored(n, a)
	case role.RemoveStores:
		w.removeStores(n)
	case role.FreeSenders:
		n.catalogLocked = false
	case role.FreeWorkers:
		n.deadlocked = false
	case role.ForgetOvertaken:
		for _, l := range a.Links {
			n.from[w.node(l.Subscription.Provider).index].overtaken = nil
		}
	case role.EndMigrations:
		w.endSessions(n)
	case role.TakeSequences:
		n.sequence = max(n.sequence, n.head.number)
	default:
	}
}

func (n *node) recordTerm(record term.Record) {
	n.terms = append(slices.DeleteFunc(n.terms, func(r term.Record) bool { return r.Number < record.Number || r == record }), record)
}

func (w *world) onMarks(n *node, a *action) (done bool) {
	done = true
	for _, m := range a.Marks {
		on, mark := w.node(m.On), topology.Owed{Node: m.Node, Origin: m.Node, Rows: m.Rows}
		if !n.reaches(on) || w.glitch() {
			a.result.Nodes, done = append(a.result.Nodes, m.On), false
			continue
		}
		w.trace(on, "  mark about "+m.Node, m.Rows)
		on.marks = slices.DeleteFunc(on.marks, func(o topology.Owed) bool { return o == mark })
		if a.Kind == role.Mark {
			on.marks = append(on.marks, mark)
		}
	}
	for _, l := range a.Links {
		on := w.node(l.Node)
		sub := &on.from[w.node(l.Subscription.Provider).index]
		if !n.reaches(on) || w.glitch() {
			done = false
			continue
		}
		sub.fenced = sub.fenced || a.Kind == role.Fence
		sub.held = a.Kind == role.Mark && !sub.fenced
	}
	return done || a.Kind == role.Mark
}
