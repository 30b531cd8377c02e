package role_test

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"healer/internal/primary/role"
	"healer/planner"
	"healer/topology"
)

// script is a fixed order of faults in a cluster of three, whose primary is n1. Scripts cover what random faults seldom meet, and
// what is promised only when nothing else goes wrong.
type script struct {
	name string
	setup
	run func(w *world, n1, n2, n3 *node)
}

var (
	strict   = setup{3, true, true, planner.ModeAuto, false}
	storing  = setup{3, true, true, planner.ModeAuto, true}
	local    = setup{3, true, false, planner.ModeAuto, false}
	balanced = setup{3, false, false, planner.ModeAuto, false}
)

func (s script) play(seed uint64, removed string, log io.Writer) error {
	w := newWorld(seed, s.setup, removed)
	w.log = log
	w.expect("n1 is the first primary", w.writes(20*second) && w.primary == w.nodes[0])
	w.pass(second)
	if w.violation == nil {
		s.run(w, w.nodes[0], w.nodes[1], w.nodes[2])
	}
	return w.violation
}

func (w *world) expect(what string, holds bool) {
	if !holds {
		w.fail("expected: %s", what)
	}
}

// switchover returns the code of the refusal; empty if there is none.
func (w *world) switchover(agent *node, r role.Request) string {
	w.replies = nil
	w.ask(agent, r)
	if !w.within(13*second, func() bool { return len(w.replies) > 0 }) {
		return "no reply"
	}
	if fault, refused := errors.AsType[*topology.Fault](w.replies[0].Err); refused {
		return fault.Code
	}
	return ""
}

// refusedUnnoticed expects a switchover to be refused while the primary goes on serving.
func (w *world) refusedUnnoticed(from, to *node, code string) {
	got := w.switchover(from, role.Request{To: to.name})
	w.expect("a refusal with "+code+", not "+got, got == code && w.replies[0].Paused == 0 && w.primary == from)
}

// quiesce stops the clients until all nodes have the same rows.
func (w *world) quiesce() {
	w.clientsIdle = true
	w.pass(2 * second)
	w.clientsIdle = false
}

func (w *world) movesFrom(n *node) {
	w.expect("another node takes writes", w.within(20*second, func() bool { return w.primary != nil && w.primary != n }) && w.writes(5*second))
}

// betweenReadings lets an agent wait, and returns when it has just read the nodes and will not do so again for a while.
func (w *world) betweenReadings(n *node) {
	w.pass(5 * second)
	w.slow = role.Observe
	w.pass(second / 2)
	w.within(2*second, func() bool { return w.clock().Sub(n.in.ReadAt) <= tick })
}

func gentleSwitchover(w *world, n1, n2, _ *node) {
	w.expect("the switchover succeeds", w.switchover(n1, role.Request{To: "n2"}) == "" && w.writes(5*second) && w.primary == n2)
	w.expect("no transaction is aborted", w.aborted == 0)
}

var scripts = []script{
	{"a switchover aborts no transaction", strict, gentleSwitchover},
	{"nor does one behind a load balancer", balanced, gentleSwitchover},
	{"a switchover to a node that lags is refused", strict, func(w *world, n1, n2, _ *node) {
		n2.from[0].starved = true
		w.refusedUnnoticed(n1, n2, "successor_behind")
	}},
	{"so is one during a schema change", strict, func(w *world, n1, n2, _ *node) {
		n1.schema++
		w.refusedUnnoticed(n1, n2, "successor_behind")
	}},
	{"so is one with a prepared transaction", strict, func(w *world, n1, n2, _ *node) {
		n1.prepared = []string{"payment"}
		w.refusedUnnoticed(n1, n2, "clients_remain")
	}},
	{"an open transaction keeps the role where it is", strict, func(w *world, n1, _, _ *node) {
		w.clientsIdle = true
		w.expect("a refusal", w.switchover(n1, role.Request{To: "n2"}) == "clients_remain")
		w.clientsIdle = false
		w.expect("n1 goes on", w.writes(5*second) && w.primary == n1 && w.aborted == 0)
	}},
	{"an agent that stops hands over first", strict, func(w *world, n1, _, _ *node) {
		n1.in.Stopping = true
		w.expect("it is done", w.within(10*second, func() bool { return n1.answer.Left }))
		w.movesFrom(n1)
		w.expect("no transaction is aborted", w.aborted == 0)
	}},
	{"clients do not notice a restart of the agent", strict, func(w *world, n1, _, _ *node) {
		n1.agent = nil
		w.startAgent(n1)
		w.expect("n1 stays writable", !w.within(5*second, func() bool { return n1.readOnly }) && w.primary == n1 && w.aborted == 0)
	}},
	{"a successor waits for a schema change", strict, func(w *world, n1, n2, n3 *node) {
		n1.schema, n1.agent = 1, nil
		w.expect("nobody serves without it", !w.writes(8*second))
		n2.schema, n3.schema = 1, 1
		w.movesFrom(n1)
	}},
	{"a pause keeps no successor away", strict, func(w *world, n1, _, n3 *node) {
		w.orders.Paused, n3.from[0].starved = []string{""}, true
		w.pass(2 * second)
		n1.lose()
		w.movesFrom(n1)
	}},
	{"without healing, the role goes to the node that has the gap, or to one that is forced", balanced, func(w *world, n1, n2, n3 *node) {
		w.orders.Paused, n2.from[0].starved = []string{""}, true
		w.writes(5 * second)
		w.quiesce()
		n1.crash()
		w.movesFrom(n1)
		w.expect("n3 serves", w.primary == n3)
		w.orders.Policy.Maintenance = []string{"n3"}
		w.pass(8 * second)
		w.expect("the status names the pause", w.primary == nil && strings.Contains(n2.answer.Remedy, "healer resume"))
		w.expect("a dead node cannot be forced", w.switchover(n1, role.Request{To: "n1", Force: true}) == "not_writable")
		w.expect("n2 can", w.switchover(n2, role.Request{To: "n2", Force: true}) == "" && w.primary == n2)
	}},
	{"a deposed primary without an agent is made read-only", strict, func(w *world, n1, _, _ *node) {
		n1.stalled, n1.agent = true, nil
		w.movesFrom(n1)
		w.orders.Paused, n1.stalled = []string{""}, false
		w.expect("it has no clients", w.within(3*second, func() bool { return n1.readOnly && !n1.session && len(n1.waiting) == 0 }))
	}},
	{"a primary that is cut off closes itself", strict, func(w *world, n1, _, _ *node) {
		n1.side = 1
		w.expect("it has no clients", w.within(3*second, func() bool { return n1.readOnly && !n1.session && len(n1.waiting) == 0 }))
	}},
	{"a server that admits no client loses the role", strict, func(w *world, n1, _, _ *node) {
		n1.refusingSince = w.now
		w.movesFrom(n1)
	}},
	{"if none admits clients, every agent says so", strict, func(w *world, n1, n2, n3 *node) {
		n2.refusingSince, n3.refusingSince = w.now, w.now
		w.pass(7 * second)
		n1.refusingSince = w.now
		w.expect("n2 knows", w.within(3*second, func() bool {
			return strings.Contains(n2.answer.Why, "n1 is elected primary, but its server is shutting down")
		}))
	}},
	{"a server that ignores reloads is passed over, and named", strict, func(w *world, n1, n2, n3 *node) {
		w.quiesce()
		n2.typo = true
		n1.lose()
		w.movesFrom(n1)
		w.expect("n2 names the file", w.primary == n3 && len(n2.answer.Findings) > 0 && strings.Contains(n2.answer.Findings[0].Detail, "postgresql.conf"))
	}},
	{"a node that was behind goes on in order", local, func(w *world, n1, n2, n3 *node) {
		w.orders.Paused, n3.from[0].starved = []string{""}, true
		w.writes(5 * second)
		w.expect("n3 is marked", w.switchover(n1, role.Request{To: "n2"}) == "" && w.writes(5*second) && w.unverified(n3))
		n3.from[0].starved = false
		w.expect("it needs no repair", w.within(5*second, func() bool { return !w.unverified(n3) && n3.head == n2.head }))
	}},
	{"a node that returns is writable only when it has caught up", strict, func(w *world, _, _, n3 *node) {
		n3.crash()
		w.pass(2 * second)
		n3.from[0].starved = true
		w.startServer(n3)
		w.expect("it is not writable", !w.within(5*second, func() bool { return n3.answer.NotWritable == "" }))
		w.mend()
		w.expect("then it is", w.within(5*second, func() bool { return n3.answer.NotWritable == "" }))
	}},
	{"nor is one that is fenced while it catches up", strict, func(w *world, n1, _, n3 *node) {
		w.orders.Paused = []string{""}
		n3.crash()
		n3.from[0].starved = true
		w.startServer(n3)
		w.betweenReadings(n3)
		n3.from[0].starved, n1.from[2].fenced = false, true
		w.expect("it is not writable", !w.within(3*second, func() bool { return n3.answer.NotWritable == "" }))
	}},
	{"a fence does not pass for having caught up", local, func(w *world, n1, n2, _ *node) {
		w.orders.Paused, w.orders.Policy.Maintenance, n2.from[0].starved = []string{""}, []string{"n3"}, true
		w.writes(5 * second)
		n1.agent = nil
		w.betweenReadings(n2)
		n2.from[0].fenced = true
		w.pass(second / 2)
		w.slow = ""
		w.expect("nobody serves", !w.writes(8*second))
	}},
	{"a waiver gives up no commit that was acknowledged before it", strict, func(w *world, n1, n2, n3 *node) {
		n3.in.World.Memory = map[string]topology.Memory{"n1": {Quorum: topology.Quorum{Needed: 1, Members: []string{"n2", "n3"}}}}
		n3.from[0].starved = true
		w.pass(2 * second)
		n1.crash()
		n2.crash()
		w.orders.QuorumWaived = true
		w.expect("n3 waits", !w.writes(8*second) && strings.Contains(n3.answer.Why, "may exist only on n2"))
	}},
	{"a successor is lost while its only confirmer is behind", strict, func(w *world, n1, n2, n3 *node) {
		w.orders.Policy.Mode, n3.from[0].starved = planner.ModeAdvise, true
		w.pass(2 * second)
		n1.lose()
		w.pass(6 * second)
		n2.lose()
		w.orders.Policy.Mode = planner.ModeAuto
		w.mend(n2)
		w.expect("the other two go on", w.writes(20*second))
	}},
	{"a successor does not serve while the old primary could confirm", strict, func(w *world, n1, n2, n3 *node) {
		w.quiesce()
		n1.lose()
		w.expect("n2 begins to mark", w.within(5*second, func() bool { return len(n2.marks) > 0 }))
		w.orders.Paused, w.slow, n3.from[1].starved = []string{""}, role.SetStandbyNames, true
		n1.head = &commit{parent: n1.head, depth: n1.head.depth + 1} // its tail
		w.startServer(n1)
		w.expect("no commit is acknowledged", !w.writes(8*second))
	}},
	{"a successor learns of its predecessor from the servers", strict, func(w *world, n1, n2, n3 *node) {
		n2.from[0].starved, w.orders.Paused = true, []string{""}
		w.pass(2 * second)
		n1.agent = nil
		w.forget(n2)
		w.forget(n3)
		w.movesFrom(n1)
	}},
	{"the old primary rejoins just before it is marked", local, func(w *world, n1, n2, n3 *node) {
		w.quiesce()
		w.commit(n1)
		n1.lose()
		w.slow, w.acknowledged = role.Mark, n1.head
		w.expect("n2 is about to mark it", w.within(5*second, func() bool { return strings.Contains(n2.answer.Why, "sequences") }))
		w.slow, n2.from[0].starved, n3.from[0].starved = "", true, true
		w.startServer(n1)
		w.expect("nobody serves without its last commit", !w.writes(6*second))
		w.mend()
		w.expect("then one does", w.writes(10*second))
	}},
	{"numbers that are in no row are not given again", strict, func(w *world, n1, _, _ *node) {
		n1.sequence += 1000
		w.quiesce()
		n1.lose()
		w.movesFrom(n1)
		w.expect("they are skipped", w.acknowledged.number > 1000)
	}},
	{"a migration that stops its own confirmers is ended", strict, func(w *world, n1, n2, n3 *node) {
		n2.from[0].starved, n3.from[0].starved, n1.in.SchemaStopsLinks = true, true, true
		w.within(5*second, func() bool { return len(n1.waiting) > 0 })
		n1.in.World.Flows = topology.Flows{{Provider: "n1", Subscriber: "n2", State: topology.FlowFailing}, {Provider: "n1", Subscriber: "n3", State: topology.FlowFailing}}
		w.expect("its session is gone", w.within(5*second, func() bool { return len(n1.waiting) == 0 }))
	}},
	{"a node that misses a table is passed over", strict, func(w *world, n1, n2, n3 *node) {
		n2.in.MissTables = []string{"n2"}
		w.pass(2 * second)
		w.quiesce()
		n1.crash()
		w.movesFrom(n1)
		w.expect("n3 has the role", w.holder() == n3)
	}},
	{"if all followers miss a table, one of them takes over", strict, func(w *world, n1, n2, n3 *node) {
		n2.in.MissTables, n3.in.MissTables = []string{"n2", "n3"}, []string{"n2", "n3"}
		w.pass(2 * second)
		n1.crash()
		w.movesFrom(n1)
	}},
	{"settings leave with their keys", strict, func(w *world, _, n2, _ *node) {
		w.policy.OneWriter, w.policy.Quorum = false, false
		w.expect("n2 has none", w.within(3*second, func() bool { return !n2.readOnly && n2.setting == "" }))
	}},
	{"if only deposed nodes are up, the status names the node to start, and the force that goes on without it", local, func(w *world, n1, n2, n3 *node) {
		w.orders.Paused = []string{""}
		for _, primary := range []*node{n1, n2} {
			w.quiesce()
			primary.crash()
			w.movesFrom(primary)
			w.startServer(primary)
		}
		w.quiesce()
		w.orders.Paused = nil
		n3.lose()
		w.mend(n3)
		w.expect("nobody serves", !w.writes(10*second))
		named := startOrForce.FindStringSubmatch(n1.answer.Remedy)
		w.expect("n3 is named: "+n1.answer.Remedy, named != nil && named[1] == "n3")
		w.ask(n2, role.Request{To: "n2", Force: true})
		w.promised, w.acknowledged = true, n2.head
		w.expect("clients go on with the rows of n2", w.writes(10*second))
		w.quiesce()
		w.mend()
		w.pass(3 * second)
		w.expect("the marks that n3 brings back change nothing", w.writes(20*second))
	}},
}

// scriptSeeds is how often each script is played, with other delays.
const scriptSeeds = 3

func TestScripts(t *testing.T) {
	t.Parallel()
	for _, s := range slices.Concat(scripts, storeScripts, writerScripts) {
		for seed := range uint64(scriptSeeds) {
			var log strings.Builder
			if err := s.play(seed, "", &log); err != nil {
				t.Errorf("%s (seed %d): %v\n%s", s.name, seed, err, &log)
			}
		}
	}
}

// TestEveryConditionIsNeeded removes each condition in turn. A script or a random run must then fail.
func TestEveryConditionIsNeeded(t *testing.T) {
	t.Parallel()
	for _, condition := range role.Conditions() {
		err := firstFailure(condition)
		t.Logf("without %q: %v", condition, err)
		if err == nil {
			t.Errorf("nothing fails without the condition %q", condition)
		}
	}
}

func firstFailure(removed string) error {
	for _, s := range slices.Concat(scripts, storeScripts, writerScripts) {
		if err := s.play(0, removed, nil); err != nil {
			return fmt.Errorf("%s: %w", s.name, err)
		}
	}
	for seed := range *seeds {
		if err := randomWorld(seed, removed).suffer(); err != nil {
			return fmt.Errorf("seed %d: %w", seed, err)
		}
	}
	return nil
}

func TestReadmeHasEveryCondition(t *testing.T) {
	page, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, condition := range role.Conditions() {
		if !strings.Contains(string(page), "\n| "+condition+" |") {
			t.Errorf("no table of README.md has the row %q", condition)
		}
	}
}
