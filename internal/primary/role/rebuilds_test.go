package role_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"healer/internal/lab/localpg/pgtest"
	"healer/internal/primary/ladder"
	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/planner"
	"healer/topology"
)

// ladderSpeed is how much faster the ladder's clock runs, so that its waits fit into a run.
const ladderSpeed = 20

// rebuild is a run of the plan that the real ladder has made. It has one effect in each tick, so that a fault can come
// between any two.
type rebuild struct {
	*world
	agent, target, source *node
	// effects are those that are left. Each reports whether it is done, and waited counts the ticks in which it was not.
	effects []func() bool
	waited  int
	outcome ladder.Outcome
}

// climb runs an agent's ladder, and the rebuild that it has begun.
func (w *world) climb(n *node) {
	if !w.orders.Policy.Rebuild {
		return
	}
	now := w.clock().Add(time.Duration(w.now) * tick * (ladderSpeed - 1))
	if r := n.rebuild; r != nil {
		if r.advance() {
			n.ladder.Rebuilt(r.target.name, r.outcome, now)
			n.rebuild = nil
		}
		return
	}
	troubled := func(other *node) bool { return other.refuses || len(other.bars) > 0 }
	if w.now%3 != 0 || n != w.acting() || !slices.ContainsFunc(w.nodes, troubled) {
		return
	}
	in := ladder.Input{World: n.in.World, Primary: n.in.View.Node, Acts: true, Migrates: true}
	in.World.Now, in.World.Observation, in.World.Flows = now, w.observe(n), w.failingLinks()
	d := n.ladder.Step(in)
	for _, b := range d.CallOff {
		on := w.node(b.On)
		w.trace(on, "loses its bar of", b.Node)
		on.bars = slices.DeleteFunc(on.bars, func(has topology.Bar) bool { return has == b.Bar })
	}
	if d.Apply != nil && d.Apply.Run {
		n.ladder.Applied(d.Apply.Plan, &topology.Fault{Code: "change_rejected", Err: errors.New("refused")})
	}
	if d.Rebuild != nil {
		n.rebuild = w.newRebuild(n, d.Rebuild.Plan)
	}
}

func (w *world) failingLinks() (flows topology.Flows) {
	for _, to := range w.nodes {
		for _, from := range w.nodes {
			if to.refuses && to.streams(from) && to.from[from.index].progress < len(from.log) {
				flows = append(flows, topology.Flow{
					Provider: from.name, Subscriber: to.name, State: topology.FlowFailing,
					Cause: topology.Cause{Kind: topology.CauseApplyError},
				})
			}
		}
	}
	return flows
}

func (w *world) newRebuild(agent *node, p planner.Plan) *rebuild {
	r := &rebuild{world: w, agent: agent, target: w.node(p.Node), source: w.node(p.Source)}
	w.trace(agent, "begins to rebuild", p.Node)
	for _, s := range p.Steps {
		switch s.Kind {
		case planner.StepStop:
			r.stopConfirming()
		case planner.StepBar:
			r.bar(topology.BarRebuild)
		case planner.StepFence:
			r.then(func() { w.node(s.Node).from[r.target.index].fenced = true })
		case planner.StepUnfence:
			r.then(func() { w.node(s.Node).from[w.node(s.Target).index].fenced = false })
		case planner.StepSchema:
			r.then(r.empty)
		case planner.StepCopy:
			r.then(r.copy)
		case planner.StepBack:
			for _, peer := range r.peers() {
				r.then(func() { peer.from[r.target.index].fenced = false })
			}
		case planner.StepVerify:
			r.effects = append(r.effects, r.verify)
		case planner.StepRelease:
			r.release()
		default:
		}
	}
	return r
}

// advance reports whether the run has ended. It fails if a node does not answer, or if another run has the lock.
func (r *rebuild) advance() bool {
	obstacle := func(n *node) bool {
		locks := n.agent != nil && n.rebuild != nil && n.index > r.agent.index
		return locks || !r.agent.reaches(n)
	}
	r.waited++
	if slices.ContainsFunc(r.nodes, obstacle) || r.waited > 3*second {
		r.trace(r.agent, "fails to rebuild", r.target.name)
		r.outcome.Failure = &topology.Fault{Class: topology.Transient, Err: errors.New("timeout")}
		return true
	}
	if r.effects[0]() {
		r.effects = r.effects[1:]
		r.waited = 0
	}
	return len(r.effects) == 0
}

func (r *rebuild) then(effect func()) {
	r.effects = append(r.effects, func() bool {
		effect()
		return true
	})
}

// peers has the source first.
func (r *rebuild) peers() []*node {
	others := slices.DeleteFunc(slices.Clone(r.nodes), func(n *node) bool { return n == r.target || n == r.source })
	return append([]*node{r.source}, others...)
}

func (r *rebuild) stopConfirming() {
	r.relieve(quorum.Relief{Node: r.target.name, Trial: true})
	r.bar(term.CannotFollow)
	r.relieve(quorum.Relief{Node: r.target.name})
	r.bar(topology.BarRebuild)
	r.then(r.stop)
}

// relief names the wait for the other nodes as a condition that a test can remove.
const relief = "others have flushed what the node has confirmed"

func (r *rebuild) relieve(wait quorum.Relief) {
	r.effects = append(r.effects, func() bool {
		obs := r.observe(r.agent)
		return r.removed == relief || obs.Rebuilding(r.target.name) || wait.Pending(obs, r.stored()) == ""
	})
}

func (w *world) stored() quorum.Stored {
	stored := quorum.Stored{}
	for _, from := range w.nodes {
		stored[from.name] = map[string]topology.LSN{}
		for _, to := range w.nodes {
			if s := to.receiving(from); s != nil {
				stored[from.name][term.ReceiverName(to.name)] = topology.LSN(len(s.commits))
			}
		}
	}
	return stored
}

// lacksCopied reports whether a node lacks commits of a lost primary that a rebuilt node has, but not in its WAL.
func (w *world) lacksCopied(n *node) bool {
	for _, lost := range w.nodes {
		copied := func(other *node) bool { return other.from[lost.index].copied > n.from[lost.index].progress }
		if !lost.up && slices.ContainsFunc(w.nodes, copied) {
			return true
		}
	}
	return false
}

func (r *rebuild) bar(reason string) {
	bar := topology.Bar{Node: r.target.name, Reason: reason, Identity: r.target.identity()}
	for _, on := range slices.Backward(r.peers()) {
		r.then(func() {
			r.trace(on, "bars "+bar.Node+" as", reason)
			on.bars = append(on.bars, bar)
		})
	}
}

func (r *rebuild) stop() {
	for i := range r.target.from {
		r.target.from[i].disabled = true
	}
}

// empty checks that the latest acknowledged commit is still on a majority of the nodes.
func (r *rebuild) empty() {
	r.trace(r.target, "is emptied", "")
	before := r.copies(r.acknowledged)
	r.target.head = &commit{}
	r.target.refuses = false
	r.outcome.Emptied = true
	for i := range r.target.from {
		r.target.from[i].stores = nil
	}
	if left := r.copies(r.acknowledged); r.promised && left < before && 2*left < len(r.nodes) {
		r.fail("%s is emptied, which leaves an acknowledged commit on %d nodes", r.target.name, left)
	}
}

func (r *rebuild) copy() {
	r.target.head = r.source.head
	r.outcome.Copied = true
	for i, sub := range r.source.from {
		if i == r.source.index {
			sub.progress = len(r.source.log)
		}
		r.target.from[i] = subscription{progress: sub.progress, confirmed: sub.progress, copied: sub.progress}
	}
}

func (r *rebuild) verify() bool {
	if r.target.refuses {
		r.stop()
		return false
	}
	if !(healer{world: r.world, up: r.nodes}).caughtUp(r.target, r.source) {
		return false
	}
	r.target.head = r.source.head
	return true
}

func (r *rebuild) release() {
	for _, on := range r.peers() {
		r.then(func() {
			r.trace(on, "takes back", r.target.name)
			on.marks = slices.DeleteFunc(on.marks, func(o topology.Owed) bool { return o.Node == r.target.name })
			on.bars = slices.DeleteFunc(on.bars, func(b topology.Bar) bool { return b.Node == r.target.name })
		})
	}
}

// cannotFollow makes a node refuse the next commit until it is rebuilt.
func (w *world) cannotFollow(n *node) { n.refuses = w.orders.Policy.Rebuild }

// stallLine keeps a primary's commits from a node's subscription and from its receiver.
func (n *node) stallLine(primary *node) {
	n.from[primary.index].starved = true
	n.from[primary.index].unreceived = true
}

func (w *world) barred() bool {
	return slices.ContainsFunc(w.nodes, func(n *node) bool { return len(n.bars) > 0 })
}

// interruptedRebuild stalls the lines to n2 and n4 some ticks after the rebuild of n3 has begun, and loses the primary
// some ticks after its beginning too.
func interruptedRebuild(s setup, stall, loss int) script {
	return script{"the primary is lost during a rebuild", s, func(w *world, n1, _, n3 *node) {
		w.pass(second)
		w.cannotFollow(n3)
		w.expect("a rebuild begins", w.within(10*second, func() bool { return n1.rebuild != nil }))
		for at := range loss {
			for i := 1; at == stall && i < len(w.nodes); i += 2 {
				w.nodes[i].stallLine(n1)
			}
			w.pass(1)
		}
		w.expect("the last point is after the rebuild", loss < rebuildTicks || stall >= 0 || !w.barred())
		n1.lose()
		w.mend(n1)
		w.expect("the others go on if they can", w.writes(10*second) || !w.provable())
		if w.primary == nil && w.barred() {
			w.orders.QuorumWaived = true
			w.expect("a waiver is not enough", !w.writes(4*second))
			w.orders.QuorumWaived = false
			w.pass(2 * second)
		}
		w.mend()
		w.expect("the rebuild ends", w.within(30*second, func() bool { return !w.barred() }) && w.writes(20*second))
		w.quiesce()
		w.expect("n3 has every commit", n3.head.includes(w.acknowledged))
	}}
}

// rebuildTicks is longer than an undisturbed rebuild takes.
const rebuildTicks = 5 * second

// firstInterruptionThatFails tries each moment for the loss, with lines that never stall, or stall at once or later.
func firstInterruptionThatFails(removed string) (trace string, _ error) {
	five := storing
	five.nodes = 5
	for _, s := range []setup{storing, strict, five} {
		for loss := range rebuildTicks + 1 {
			for _, stall := range []int{-1, loss % 3 * 5} {
				var log strings.Builder
				if err := interruptedRebuild(s, stall, loss).play(uint64(loss), removed, &log); err != nil {
					return log.String(), err
				}
			}
		}
	}
	return "", nil
}

func TestPrimaryIsLostAtEachPointOfARebuild(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	if trace, err := firstInterruptionThatFails(""); err != nil {
		t.Errorf("%v\n%s", err, trace)
	}
	if _, err := firstInterruptionThatFails(relief); err == nil || !strings.Contains(err.Error(), "is emptied") {
		t.Errorf("without the wait for the other nodes: %v", err)
	}
}
