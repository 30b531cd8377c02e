package planner

import (
	"slices"
	"time"

	"healer/internal/rules/undelivered"
	"healer/topology"
)

// Relay is the kind of plan that replicates from a provider to a subscriber, both running, through the WAL of a third node (the
// source). A relay is a series of such plans, called rounds. Each round replays what the source has received so far.
const Relay Kind = "relay"

const (
	// tryEvery is how often a relayed subscription tries to reach its provider.
	tryEvery = 15 * time.Second
	// maxFailures is the number of consecutive failed rounds of a relay after which a link is handed back to its subscription.
	maxFailures = 3
	// maxUncompared is how much WAL a relay may retain in order to put off comparing rows until a later round.
	maxUncompared = 64 << 20
)

// Direction names a link.
type Direction struct{ Provider, Subscriber string }

func (d Direction) String() string { return d.Provider + " -> " + d.Subscriber }

// RelayedLink is what one round of a relay does for one link. In its Lane, Source is the node whose WAL is read in place of the
// provider's, and Target is the subscriber.
type RelayedLink struct {
	Provider string `json:"provider"`
	Lane
	// Begin is the cause for which the relay starts; empty in later rounds.
	Begin topology.CauseKind `json:"begin,omitempty"`
	// Carry is false if the third node can no longer relay the link.
	Carry bool `json:"carry"`
	// Renew replaces the subscription's slot on the provider, Confirm moves it forward.
	Renew   bool `json:"renew,omitempty"`
	Confirm bool `json:"confirm,omitempty"`
	// Follows is set if the third node also receives the subscriber's changes, so that a duplicate between provider and
	// subscriber would appear there first.
	Follows bool `json:"follows,omitempty"`
	// Try ends the relay if the subscription can reach its provider again. End ends it unconditionally.
	Try bool `json:"try,omitempty"`
	End bool `json:"end,omitempty"`
	// Owe marks the tables for a later comparison if this round cannot compare their rows. Without it, the next
	// round decodes the same WAL again.
	Owe bool `json:"owe,omitempty"`
}

// Direction names the link.
func (l RelayedLink) Direction() Direction { return Direction{l.Provider, l.Target} }

// RelayRequest is what relaying depends on, besides the World.
type RelayRequest struct {
	// ByHand is set for an operator's command: links are relayed once, and are then left to their subscriptions.
	ByHand bool
	// Inspected has, by provider, an observation with the tables that its subscribers receive.
	Inspected map[string]topology.Observation
	Notes     RelayNotes
}

// Relaying is the decision about the links that lack a route or a slot.
type Relaying struct {
	// Plan is the round of the relay that is due for this agent; it may be empty.
	Plan Plan
	// Refused are the links that are not relayed, whichever agent would do it.
	Refused map[Direction]*Refusal
	// Inspect are the providers whose tables have to be read first.
	Inspect []string
}

// Relaying decides which links are relayed now.
//
// Invariants:
//   - While a provider is lost, fenced (Healer has disabled the subscriptions to it) or not yet checked, nothing of it is relayed
//     and no subscription to it is enabled.
//   - The node through which a link is relayed subscribes directly to the same publications of the provider.
//   - A relay that may not or cannot continue is ended, so that its subscription does not stay disabled.
//   - Rows are compared only if every link of the mesh delivers, so that a wait for replication can finish.
func (w World) Relaying(q RelayRequest) Relaying {
	r := relayer{World: w, q: q, out: &Relaying{Refused: map[Direction]*Refusal{}}}
	p := Plan{Kind: Relay, Cluster: w.Observation.Cluster, Fenced: true, Survivors: []string{}, Lanes: []Lane{}, Steps: []Step{}}
	for _, e := range linksOf(w.Observation) {
		if l, mine := r.decide(e); mine {
			p.Relays = append(p.Relays, l)
		}
	}
	if len(p.Relays) > 0 && r.meshComplete(p.Relays) {
		p.Survivors = w.Observation.Names()
	}
	if !slices.ContainsFunc(p.Relays, func(l RelayedLink) bool { return r.due(l, len(p.Survivors) > 0) }) {
		p.Relays = nil
	}
	r.out.Plan = r.steps(p)
	return *r.out
}

// relayer holds the input and the result of one call of Relaying.
type relayer struct {
	World
	q   RelayRequest
	out *Relaying
}

// linkEnds are the two nodes of a link.
type linkEnds struct {
	Direction
	provider topology.NodeState
	target   survivor
}

// slotGone reports whether the subscription's slot is known to be dropped or invalidated.
func (e linkEnds) slotGone() bool {
	slot, there := slotFor(e.provider, e.target.sub, e.Subscriber)
	_, unread := e.provider.Unread()
	return e.provider.Reachable && !e.provider.InRecovery && !unread && (!there || !undelivered.Readable(slot))
}

// linksOf lists the links whose subscribers could be read.
func linksOf(obs topology.Observation) (out []linkEnds) {
	for _, p := range obs.Nodes {
		for _, n := range obs.Nodes {
			if sub, reads, _ := subscriptionTo(n, p.Name); reads && !n.InRecovery {
				out = append(out, linkEnds{Direction{p.Name, n.Name}, p, survivor{NodeState: n, sub: sub}})
			}
		}
	}
	return out
}

// RouteIsBack reports whether the planned round would start to relay a link that has meanwhile recovered its connection. That can
// happen because reading the tables takes a while, and the link's state is determined after the observation.
func (w World) RouteIsBack(p Plan) bool {
	return slices.ContainsFunc(p.Relays, func(l RelayedLink) bool {
		flow, _ := w.Flows.Of(l.Provider, l.Target)
		return l.Begin == topology.CauseNoRoute && !flow.State.Stopped()
	})
}

// MayRelay returns false while a recovery, rejoin or readmission is responsible for the link.
func (w World) MayRelay(d Direction) bool {
	doubtful := func(node string) bool {
		return slices.Contains(w.Lost(), node) || w.Replaced(node) || w.unchecked(node)
	}
	barred := slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool { _, is := n.BarOf(d.Subscriber); return is })
	return !doubtful(d.Provider) && !doubtful(d.Subscriber) && !w.Fenced(d.Provider) && !barred
}

// decide returns what the next round of a relay does for the link; false if there is nothing to do, or another agent is
// responsible.
func (r relayer) decide(e linkEnds) (RelayedLink, bool) {
	if e.target.sub.Relayed() && r.MayRelay(e.Direction) {
		return r.nextRound(e)
	}
	cause := r.cause(e)
	if cause == "" || !r.Orders.Policy.HealLinks && !r.q.ByHand || !r.MayRelay(e.Direction) {
		return RelayedLink{}, false
	}
	l, refusal := r.begin(e, cause)
	note := r.q.Notes[e.Direction]
	switch {
	case refusal != nil:
		r.out.Refused[e.Direction] = refusal
		return l, false
	case r.Now.Before(note.Rest):
		if note.Stopped != nil {
			r.out.Refused[e.Direction] = note.Stopped
		}
		return l, false
	case !r.runs(l):
		return l, false
	}
	return l, r.fits(e, l)
}

// cause is why a link needs a relay; empty if it does not.
func (r relayer) cause(e linkEnds) topology.CauseKind {
	flow, _ := r.Flows.Of(e.Provider, e.Subscriber)
	_, there := slotFor(e.provider, e.target.sub, e.Subscriber)
	switch sub := e.target.sub; {
	case !sub.Enabled && !sub.Halted, sub.TakenOver(), !slices.Contains([]State{StateUp, StateReturning}, r.State(e.Provider)), !r.Alive(e.Subscriber), r.Fenced(e.Subscriber):
		return ""
	case e.slotGone() && (there || flow.State.Stopped() || r.q.ByHand): // a missing slot may just be in creation
		return topology.CauseSlotLost
	case flow.State.Stopped() && flow.Cause.Kind == topology.CauseNoRoute:
		return topology.CauseNoRoute
	}
	return ""
}

// nextRound plans the next round of a running relay. It is the last round if the relay may not or cannot continue.
func (r relayer) nextRound(e linkEnds) (RelayedLink, bool) {
	sub, note := e.target.sub, r.q.Notes[e.Direction]
	via, _ := r.Observation.Node(sub.Takeover.Via)
	via.Name = sub.Takeover.Via // it may have been dropped from the cluster
	l, in := r.through(e, via)
	if slices.ContainsFunc(via.Subscriptions, func(s topology.Subscription) bool { return s.TakenOver() && !s.Relayed() && !pausedAtQuestion(s) }) {
		return l, false // that link is healed first
	}
	l.From = sub.Takeover.From
	l.Carry = in == nil && r.forbidden(e, via.Name) == nil && (r.Orders.Policy.HealLinks || r.q.ByHand) && note.Failures < maxFailures
	if e.target.Engine != "" && sub.Enabled { // its worker may lose a transaction in which it is stopped
		l.Carry = false
	}
	l.End = !l.Carry || r.q.ByHand
	l.Try = l.End || l.Renew || sub.Enabled || !r.Now.Before(note.Tried.Add(tryEvery))
	if note.Stopped != nil && note.Failures >= maxFailures {
		r.out.Refused[e.Direction] = note.Stopped
	}
	mine := r.runs(l) || r.Self == e.Subscriber && !via.Reachable
	return l, mine && (r.q.ByHand || r.Orders.Policy.Mode != ModeObserve) && !r.Now.Before(note.Rest)
}

// runs reports whether this agent is the one that relays a link. The first choice is the agent of l.Source, the node through
// which the link is relayed, because it can reach both provider and subscriber. Next is the subscriber's agent, which can still
// replay. Otherwise the agent that runs the cluster's plans tries (see World.acts).
func (r relayer) runs(l RelayedLink) bool {
	// An extension's link lacks only a slot. The agent that would readmit the node has to see the relay fail.
	if target, _ := r.Observation.Node(l.Target); target.Engine != "" {
		return r.q.ByHand || r.acts()
	}
	for _, name := range []string{l.Source, l.Target} {
		if slices.Contains(r.Agents, name) && !r.q.ByHand {
			return name == r.Self
		}
	}
	return r.q.ByHand || r.acts()
}

// due reports whether a relayed link needs its next round of replay now.
func (r relayer) due(l RelayedLink, compares bool) bool {
	n, _ := r.Observation.Node(l.Target)
	sub, _ := n.From(l.Provider)
	return l.Begin != "" || l.Try || l.To > max(l.From, sub.Progress) || compares && l.To > l.From
}

// meshComplete reports whether all nodes take part, and every link either works or is relayed by this round.
func (r relayer) meshComplete(round []RelayedLink) bool {
	links, nodes := linksOf(r.Observation), len(r.Observation.Nodes)
	return r.allTakePart() && len(links) == nodes*(nodes-1) && !slices.ContainsFunc(links, func(e linkEnds) bool {
		flow, _ := r.Flows.Of(e.Provider, e.Subscriber)
		carried := slices.ContainsFunc(round, func(l RelayedLink) bool { return l.Carry && l.Direction() == e.Direction })
		return !carried && (!e.target.sub.Enabled || e.target.sub.Relayed() || flow.State.Stopped())
	})
}

func (w World) allTakePart() bool {
	return !slices.ContainsFunc(w.Observation.Nodes, func(n topology.NodeState) bool {
		return !w.Alive(n.Name) || n.InRecovery || w.Fenced(n.Name) || w.Replaced(n.Name)
	})
}

// relayEnds are the nodes at either end of a relayed link. Their agents probably cannot read each other's server.
func (w World) relayEnds() (nodes []string) {
	for _, e := range linksOf(w.Observation) {
		if e.target.sub.Relayed() {
			nodes = append(nodes, e.Provider, e.Subscriber)
		}
	}
	return nodes
}

// RelayNotes are what an agent remembers about the links that it has relayed. They affect only when each link is relayed next.
type RelayNotes map[Direction]RelayNote

// RelayNote is what an agent remembers about one link.
type RelayNote struct {
	// Tried is when the subscription last tried to connect. No round begins before Rest.
	Tried, Rest time.Time
	// Failures counts the rounds in a row that have failed, and Stopped is the reason of the last one.
	Failures int
	Stopped  *Refusal
}

// Ran records the result of one round of a relay: whether the round has ended the relay, or why it has failed.
func (n RelayNotes) Ran(l RelayedLink, ended bool, failure *Refusal, now time.Time) {
	note := n[l.Direction()]
	if l.Try || l.Begin != "" {
		note.Tried = now
	}
	switch {
	case failure != nil:
		note.Failures++
		note.Stopped, note.Rest = failure, now.Add(min(time.Duration(note.Failures)*2*time.Second, soonLimit))
	case ended && !l.Carry && note.Stopped != nil:
		note.Failures, note.Rest = 0, now.Add(soonLimit)
	case ended: // pause, because the link may still be reported as stopped
		note = RelayNote{Rest: now.Add(laterFirst)}
	default:
		note.Failures, note.Stopped = 0, nil
	}
	n[l.Direction()] = note
}
