package role_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"healer/internal/primary/election"
	"healer/internal/primary/role"
	"healer/planner"
)

const (
	lease = 1500 * time.Millisecond
	tick  = 100 * time.Millisecond
	// second is in ticks, as are all times of the model.
	second = int(time.Second / tick)
)

// node is a host with a server and, unless that is nil, an agent.
type node struct {
	name  string
	index int
	server
	*agent
	disk     disk
	diskFull bool
	// Nothing runs on a stalled host. Hosts on different sides of the network do not reach each other.
	stalled bool
	side    int
}

// world runs a cluster and its clients in one goroutine, so a seed decides everything.
type world struct {
	rand   *rand.Rand
	now    int
	nodes  []*node
	names  []string
	policy role.Policy
	orders planner.Orders
	// removed is a condition that the agents do not check. While rough is set, actions are late or fail, and ballots are lost.
	removed string
	rough   bool
	// Actions of the kind slow take three seconds.
	slow role.Kind
	// While the world is rough, a rejoin and a comparison take about that many ticks.
	rejoinTicks, compareTicks int

	// primary is the node that answers /primary with 200. balanced is where the load balancer sends clients, which it has last
	// seen as the primary at balancedAt.
	primary, balanced *node
	balancedAt        int
	clientsIdle       bool
	// tenant is set if clients stay on balanced until that has failed, whichever node is the primary.
	tenant  bool
	replies []role.Reply

	// promised is set while the policy and the faults so far allow no acknowledged commit to be lost. acknowledged is the latest.
	promised       bool
	acknowledged   *commit
	acknowledgedAt int
	// aborted counts the open transactions that agents have ended.
	aborted   int
	violation error
	log       io.Writer
}

// setup is a configuration of a cluster.
type setup struct {
	nodes             int
	oneWriter, quorum bool
	mode              planner.Mode
	receivers         bool
}

// setups returns every configuration that package config accepts.
func setups() (all []setup) {
	for _, nodes := range []int{3, 5} {
		all = append(all, setup{nodes, false, false, planner.ModeObserve, false})
		all = append(all, setup{nodes, false, true, planner.ModeAuto, true})
		for _, mode := range []planner.Mode{planner.ModeAuto, planner.ModeAdvise} {
			for i := range 4 {
				all = append(all, setup{nodes, i&1 != 0, i&2 != 0, mode, false})
			}
		}
	}
	return all
}

func newWorld(seed uint64, s setup, removed string) *world {
	w := &world{rand: rand.New(rand.NewPCG(seed, 2)), removed: removed, acknowledged: &commit{}}
	w.orders.Policy.Mode = s.mode
	w.orders.Policy.HealLinks = true
	w.orders.Policy.Rebuild = s.oneWriter && s.quorum
	w.policy = role.Policy{
		OneWriter: s.oneWriter, Quorum: s.quorum, Receivers: s.receivers, EndsSessions: s.oneWriter || s.mode == planner.ModeAuto, Preferred: w.chance(2),
		Members: s.nodes, Lease: lease, Drain: 5 * time.Second, TakeoverSchemaWait: time.Minute, HandoverSchemaWait: 8 * time.Second,
	}
	w.promised = w.policy.EndsSessions
	for i := range s.nodes {
		n := &node{name: fmt.Sprint("n", i+1), index: i, server: server{head: w.acknowledged, from: make([]subscription, s.nodes)}}
		w.nodes, w.names = append(w.nodes, n), append(w.names, n.name)
	}
	w.mend()
	return w
}

func (w *world) clock() time.Time { return time.Unix(1e9, 0).Add(time.Duration(w.now) * tick) }

func (w *world) node(name string) *node { return w.nodes[slices.Index(w.names, name)] }

func (w *world) chance(oneIn int) bool { return w.rand.IntN(oneIn) == 0 }

func (w *world) glitch() bool { return w.rough && w.chance(25) }

func (w *world) fail(format string, args ...any) {
	if w.violation == nil {
		w.violation = fmt.Errorf("at tick %d: %s", w.now, fmt.Sprintf(format, args...))
	}
}

func (w *world) trace(n *node, what, detail string) {
	if w.log != nil {
		fmt.Fprintln(w.log, w.now, n.name, what, detail)
	}
}

// within lets time pass until a condition holds, and reports whether it did so in time.
func (w *world) within(ticks int, holds func() bool) bool {
	for end := w.now + ticks; !holds(); {
		if w.now >= end || w.violation != nil {
			return false
		}
		w.now++
		w.replicate()
		w.heal()
		for _, n := range w.nodes {
			if n.awake() {
				w.runAgent(n)
			}
		}
		w.checkHealth()
		w.runClients()
	}
	return true
}

func (w *world) pass(ticks int) { w.within(ticks, func() bool { return false }) }

// checkHealth asks each agent for /primary, as a load balancer does, and checks that the answer is true.
func (w *world) checkHealth() {
	was := w.primary
	w.primary = nil
	for _, n := range w.nodes {
		if !n.awake() || n.answer.Serves == 0 || n.answer.NotPrimary(n.name, n.election.View(w.clock())) != "" {
			continue
		}
		switch {
		case w.primary != nil:
			w.fail("both %s and %s are the primary", w.primary.name, n.name)
		case w.promised && !w.tenant && !n.head.includes(w.acknowledged):
			w.fail("%s serves without an acknowledged commit", n.name)
		case n.refusingSince != 0 && w.now-n.refusingSince > 3*second && !w.rough:
			w.fail("%s serves, and admits no client", n.name)
		case was != n:
			w.trace(n, "SERVES", "")
		}
		w.primary = n
	}
	switch {
	case w.policy.OneWriter:
	case w.tenant:
		w.moveTenant()
	case w.primary == w.balanced:
		w.balancedAt = w.now
	case w.balanced == nil || w.now-w.balancedAt > 3:
		w.balanced, w.balancedAt = w.primary, w.now
	}
}

// writes reports whether a client of the primary gets an acknowledgement within that time.
func (w *world) writes(ticks int) bool {
	since := w.now
	return w.within(ticks, func() bool { return w.primary != nil && w.acknowledgedAt > since && w.acknowledgedAt == w.now })
}

// holder returns the node that holds the role, whether it serves or not; nil if there is none.
func (w *world) holder() *node {
	for _, n := range w.nodes {
		if n.awake() && n.in.View.Win != 0 && n.in.View.Stage >= election.Elected {
			return n
		}
	}
	return nil
}

func (w *world) ask(n *node, r role.Request) {
	if n != nil && n.agent != nil {
		n.in.Requests, n.news = append(n.in.Requests, r), true
		w.promised = w.promised && !r.Force
	}
}

// mend ends all faults, except on the given hosts.
func (w *world) mend(except ...*node) {
	w.orders.Policy.Maintenance = nil
	for _, n := range w.nodes {
		if !slices.Contains(except, n) {
			w.mendHost(n)
		}
	}
}

func (w *world) mendHost(n *node) {
	n.stalled, n.side, n.typo, n.refusingSince, n.diskFull = false, 0, false, 0, false
	n.refuses = false
	for i := range n.from {
		n.from[i].starved = false
		n.from[i].unreceived = false
	}
	w.startServer(n)
	w.startAgent(n)
}

func (n *node) lose() {
	n.crash()
	n.agent = nil
}
