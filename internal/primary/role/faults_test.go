package role_test

import (
	"flag"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"healer/internal/primary/role"
	"healer/internal/rules/term"
	"healer/planner"
)

var (
	seeds    = flag.Uint64("seeds", usualSeeds(), "how many runs TestRandomFaults makes")
	onlySeed = flag.Int64("seed", -1, "make only this run of TestRandomFaults, and show what happens in it")
)

// usualSeeds are fewer with the race detector, which makes a run ten times slower and has nothing to find in one goroutine.
func usualSeeds() uint64 {
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		return 200
	}
	return 800
}

// fault is something that happens to a host. If it cuts a server off, commit: local may lose commits.
type fault struct {
	name    string
	cutsOff bool
	inject  func(w *world, n *node)
}

var faults = []fault{
	{"is lost", true, func(_ *world, n *node) { n.lose() }},
	{"loses its server", true, func(_ *world, n *node) { n.crash() }},
	{"loses its agent", false, func(_ *world, n *node) { n.agent = nil }},
	{"stalls", true, func(_ *world, n *node) { n.stalled = true }},
	{"stalls, and loses its agent", true, func(_ *world, n *node) { n.stalled, n.agent = true, nil }},
	{"is cut off", true, func(_ *world, n *node) { n.side = 1 }},
	{"gets a typo in its configuration", false, func(_ *world, n *node) { n.typo = true }},
	{"shuts down smartly", false, func(w *world, n *node) { n.refusingSince = w.now }},
	{"sends nothing to a peer", false, func(w *world, n *node) { w.anyNode().from[n.index].starved = true }},
	{"has all its apply workers held back", false, (*world).holdWorkers},
	{"sends nothing to a peer or its agent", false, func(w *world, n *node) { w.anyNode().stallLine(n) }},
	{"has a follower that needs a rebuild", false, func(w *world, _ *node) { w.cannotFollow(w.anyNode()) }},
	{"has a full disk under its agent", false, func(_ *world, n *node) { n.diskFull = true }},
	{"loses its data directory", false, func(w *world, n *node) { w.forget(n) }},
	{"is lost, and all agents lose their data directories", true, func(w *world, n *node) {
		for _, each := range w.nodes {
			w.forget(each)
		}
		n.lose()
	}},
	{"stays down after a blackout", true, func(w *world, n *node) {
		for _, each := range w.nodes {
			each.lose()
		}
		w.mend(n)
	}},
	{"goes into maintenance", false, func(w *world, n *node) { w.orders.Policy.Maintenance = []string{n.name} }},
	{"is asked for a switchover", false, func(w *world, n *node) { w.ask(n, role.Request{To: w.anyNode().name}) }},
	{"may be forced", false, func(w *world, n *node) { w.ask(n, role.Request{To: n.name, Force: w.chance(3)}) }},
}

func (w *world) anyNode() *node { return w.nodes[w.rand.IntN(len(w.nodes))] }

func (w *world) forget(n *node) {
	n.agent, n.disk = nil, disk{}
	w.startAgent(n)
}

// harm makes or ends one fault. Every second fault hits the node that holds the role.
func (w *world) harm() {
	n := w.anyNode()
	switch kind := w.rand.IntN(10); {
	case kind == 0:
		w.trace(n, "* and all others are mended", "")
		w.mend()
	case kind == 1:
		w.trace(n, "* is mended", "")
		w.mendHost(n)
	case kind == 2:
		w.trace(n, "* and all others go on after a stall or a partition", "")
		for _, each := range w.nodes {
			each.stalled, each.side = false, 0
		}
	default:
		if holder := w.holder(); holder != nil && w.chance(2) {
			n = holder
		}
		f := faults[w.rand.IntN(len(faults))]
		w.trace(n, "*", f.name)
		w.promised = w.promised && (w.policy.Quorum || !f.cutsOff)
		f.inject(w, n)
	}
}

// randomWorld draws the configuration. Every second seed gets the one that promises most.
func randomWorld(seed uint64, removed string) *world {
	all := setups()
	s := all[int(seed/2)%len(all)]
	if seed%2 == 0 {
		s = setup{3 + 2*int(seed/2%3/2), true, true, planner.ModeAuto, seed%8 != 0}
	}
	w := newWorld(seed, s, removed)
	if w.chance(4) {
		w.orders.Paused = []string{[]string{"", "n3"}[w.rand.IntN(2)]}
	}
	w.rejoinTicks = w.rand.IntN(3) * 2 * second
	w.compareTicks = w.rand.IntN(3) * 8 * second
	return w
}

// crashInTurn loses one primary after the other, and starts each again a little before or after it loses the next.
func (w *world) crashInTurn() {
	w.promised = w.promised && w.policy.Quorum
	for range 2 + w.rand.IntN(3) {
		w.writes(w.rand.IntN(10 * second))
		w.mend()
		w.pass(w.rand.IntN(3 * second))
		n := w.holder()
		if n == nil || w.chance(4) {
			n = w.anyNode()
		}
		w.trace(n, "* is lost", "")
		n.lose()
	}
}

// provable reports whether the running nodes can show that they have every acknowledged commit: a majority of all
// nodes is up, has lost no store, and needs no copy of another node.
func (w *world) provable() bool {
	whole := 0
	for _, n := range w.nodes {
		incomplete := n.lostStore() || w.lacksCopied(n) || w.observe(n).Rebuilding(n.name)
		if n.up && !incomplete {
			whole++
		}
	}
	return w.policy.Quorum && w.promised && 2*whole > len(w.nodes)
}

// suffer makes faults that overlap, and then ends them on a majority of the hosts. Clients must write again, by themselves or after
// an operator has done what the status says. If agents may heal, no operator is allowed once all hosts are back, or
// if those that are can prove that they have every acknowledged commit.
func (w *world) suffer() error {
	if !w.writes(20 * second) {
		w.fail("the cluster does not start")
	}
	w.rough = true
	harms := 2 + w.rand.IntN(5)
	switch w.rand.IntN(4) {
	case 0:
		w.crashInTurn()
		harms = w.rand.IntN(2)
	case 1:
		w.cannotFollow(w.anyNode())
		w.within(3*second, w.barred)
		w.pass(w.rand.IntN(2 * second))
	}
	for range harms {
		w.harm()
		w.pass(w.rand.IntN([]int{second / 2, 2 * second, 4 * second}[w.rand.IntN(3)]))
	}
	var down []*node
	for _, n := range w.nodes {
		if !n.up && len(down) < len(w.nodes)/2 && w.chance(2) {
			w.trace(n, "* stays down", "")
			n.lose()
			down = append(down, n)
		}
	}
	w.trace(w.nodes[0], "* the faults end", "")
	w.mend(down...)
	w.rough = false
	for remedies := 0; w.violation == nil && !w.writes(20*second); remedies++ {
		status := w.nodes[slices.IndexFunc(w.nodes, (*node).awake)].answer
		if n := w.holder(); n != nil && strings.Contains(n.answer.NotWritable, "its commits need confirmation") { // the finding no_quorum
			status.Why, status.Remedy = n.answer.NotWritable, role.HealingHeldUp(w.orders)
		}
		mayHeal := w.orders.Policy.Mode == planner.ModeAuto && !slices.Contains(w.orders.Paused, "")
		handsOff := mayHeal && (len(down) == 0 || w.provable())
		if handsOff || remedies == 3 || !w.applyRemedy(status.Remedy) && !w.startNamed(status) {
			w.fail("clients cannot write: %s; %s", status.Why, status.Remedy)
		}
	}
	return w.violation
}

var startOrForce = regexp.MustCompile(`^start (n\d).* --to (n\d) --force`)

// applyRemedy is the operator, who does only what the status says.
func (w *world) applyRemedy(remedy string) bool {
	w.trace(w.nodes[0], "* the operator reads:", remedy)
	switch nodes := startOrForce.FindStringSubmatch(remedy); {
	case strings.Contains(remedy, "healer resume"):
		w.orders.Paused = nil
	case strings.Contains(remedy, "approve"):
		w.orders.Policy.Mode = planner.ModeAuto
	case nodes != nil && w.chance(2):
		w.mendHost(w.node(nodes[1]))
	case nodes != nil:
		w.ask(w.node(nodes[2]), role.Request{To: nodes[2], Force: true})
	default:
		return false
	}
	return true
}

// startNamed is the operator, who starts the nodes that the status asks for or reports as down.
func (w *world) startNamed(status role.Answer) (started bool) {
	for _, n := range w.nodes {
		named := strings.HasPrefix(status.Remedy, "start "+n.name) || strings.Contains(status.Why, n.name+" is down")
		if named && !n.up {
			w.mendHost(n)
			started = true
		}
	}
	return started
}

func (w *world) unverified(n *node) bool { return term.Unverified(w.observe(n), n.name) }

// TestRandomFaults checks after each tick that there is one primary at most, that no acknowledged commit is lost and that no number
// is given twice, as far as the configuration promises that.
func TestRandomFaults(t *testing.T) {
	t.Parallel()
	if *onlySeed >= 0 {
		w := randomWorld(uint64(*onlySeed), "")
		w.log = t.Output()
		t.Logf("%+v, mode %s, paused %q", w.policy, w.orders.Policy.Mode, w.orders.Paused)
		if err := w.suffer(); err != nil {
			t.Fatal(err)
		}
		return
	}
	for seed := range *seeds {
		if err := randomWorld(seed, "").suffer(); err != nil {
			t.Errorf("-args -seed %d: %v", seed, err)
		}
	}
}
