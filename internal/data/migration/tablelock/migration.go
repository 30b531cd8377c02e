package tablelock

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/postgres"
	"healer/topology"
)

const (
	// arriveWithin is how long a node stays closed for a committed migration while its link stands still.
	arriveWithin = 30 * time.Second
	// leaveWithin is a little more than the time for which a gatekeeper outlasts the agent's session.
	leaveWithin = 6 * time.Second
	// lookEvery is how often the servers are read while nothing is expected of them.
	lookEvery = 100 * time.Millisecond
)

// errEnded says that the transaction has ended, or that another agent serves it.
var errEnded = errors.New("the migration has ended")

// migration serves the requests of one transaction.
type migration struct {
	Service
	xid string
	// nudged receives when some transaction of the origin has made a request.
	nudged <-chan struct{}
	// earlier counts the writes to the origin's tables of some seconds ago; nil if they are unknown.
	earlier *writes

	origin *node
	// nodes has the origin, and the other nodes to which there is a session.
	nodes map[string]*node
	calls sync.WaitGroup
	// called has the sessions of its gates and gatekeepers. None is used twice, because gates are known by process ID.
	called sync.Map
	// room is the number of gates that each node can still take.
	room int
	// steers is set once the nodes have to be read. Most migrations only take their turn, and are spared that.
	steers bool
	// steered is when they were last read; zero if a gate has had to open since.
	steered time.Time
	// lost has the nodes on which a sealed gate has opened.
	lost []string

	// asked is the result of healer_ddl.answer_migration.
	asked struct {
		Name, Status string
		Login        string
		Attempt      int64
		Tables       []table
		Build        *build
	}
	// build is that of the last request.
	build *build
	// request is the latest one, with its answer, in the words of healer_ddl.explain_answer.
	request  int64
	answer   string
	answered time.Time
	// told is the answer of the last look, and cost the time that the servers have taken for it.
	told string
	cost time.Duration
	// drained is when the last request was granted; zero if a turn has failed since.
	drained time.Time
}

func (m *migration) run(ctx context.Context, origin string) error {
	s, err := m.servers[origin].take(ctx, m.servers[origin].steering)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer m.leave(cancel)
	m.origin = &node{session: s, name: origin}
	m.nodes[origin] = m.origin
	m.room = mostGates
	for err == nil {
		err = m.serve(ctx)
	}
	if !errors.Is(err, errEnded) {
		return err
	}
	if m.steers {
		if err := m.conclude(ctx); err != nil {
			return err
		}
	}
	for _, n := range m.nodes {
		m.release(ctx, n)
	}
	return nil
}

// conclude opens the gates of a transaction that has ended, each when its time has come.
func (m *migration) conclude(ctx context.Context) (err error) {
	committed := m.asked.Status == "committed"
	var end topology.LSN
	if committed && m.build != nil {
		end, err = m.awaitBuilt(ctx)
		if err != nil {
			return err
		}
	}
	m.release(ctx, m.origin)
	if committed {
		m.awaitApplied(ctx, end)
	}
	m.open(func(*gate) bool { return true })
	return m.steer(ctx)
}

// leave ends the sessions, upon which the gatekeepers open the gates that are left.
func (m *migration) leave(cancel func()) {
	for _, n := range m.nodes {
		n.close()
	}
	timer := time.AfterFunc(leaveWithin, cancel)
	m.calls.Wait()
	timer.Stop()
	cancel()
}

// release is drop for a node whose work is done, and whose session can serve the next migration.
func (m *migration) release(ctx context.Context, n *node) {
	if n.keeper != nil && !n.state.Reusable {
		m.drop(n)
		return
	}
	delete(m.nodes, n.name)
	m.calls.Go(func() { n.spend(n.reset(ctx)) })
}

// serve answers the transaction's next request, if there is one.
func (m *migration) serve(ctx context.Context) error {
	m.awaitRequest(ctx)
	if err := m.look(ctx, lookEvery); err != nil {
		return err
	}
	all := m.asked.Tables
	next := slices.IndexFunc(all, func(t table) bool { return t.Request > m.request })
	if next < 0 {
		return nil
	}
	m.request = all[next].Request
	requested := slices.DeleteFunc(slices.Clone(all), func(t table) bool { return t.Request != m.request })
	m.build = m.asked.Build
	err := m.grant(ctx, requested)
	if !errors.Is(err, errWithdrawn) {
		return err
	}
	m.say("noted")
	if requested[0].Optional || requested[0].Turn {
		return nil
	}
	return m.origin.ask(ctx, nil, "SELECT healer_ddl.note_contention($1, $2)", m.asked.Attempt, array(idsOf(all)))
}

func (m *migration) say(answer string) {
	if answer != m.answer {
		m.answer = answer
		m.answered = time.Now()
	}
}

// awaitRequest pauses before a look while no request is open. It can take its time, because a request comes with a nudge,
// except from the triggers of an earlier release, or if another node's agent serves it.
func (m *migration) awaitRequest(ctx context.Context) {
	if m.answer != m.told || m.answer == "" {
		return
	}
	select {
	case <-ctx.Done():
	case <-m.nudged:
	case <-time.After(min(max(time.Since(m.answered)/2, lookEvery/4), lookEvery)):
	}
}

// rest pauses before a look, the longer the older the answer is. It also leaves the servers as much time as the last look
// has taken from them, because they have to do what it waits for.
func (m *migration) rest(ctx context.Context) error {
	if m.answer != m.told || m.answer == "" {
		return nil
	}
	return postgres.Pause(ctx, min(max(time.Since(m.answered)/10, m.cost, 5*time.Millisecond), lookEvery))
}

// look gives the answer and reads the requests, and also all nodes unless their states are younger than maxAge.
func (m *migration) look(ctx context.Context, maxAge time.Duration) error {
	defer func(began time.Time) { m.cost = time.Since(began) - m.origin.server.RoundTrip() }(time.Now())
	if m.answer == "" {
		m.say("slow " + m.origin.name)
	}
	m.told = m.answer
	answer := m.answer
	if i := slices.IndexFunc(m.lost, func(name string) bool { return !m.absent(name) }); i >= 0 {
		answer = "lost " + m.lost[i]
	}
	m.asked.Tables = nil
	err := m.origin.ask(ctx, &m.asked, "SELECT healer_ddl.answer_migration($1, $2)", m.xid, fmt.Sprint(m.request, " ", answer))
	if err != nil {
		return err
	}
	if m.asked.Status != "in progress" {
		return errEnded
	}
	m.open(func(g *gate) bool { return !m.wants(g.Request) })
	if !m.steers || time.Since(m.steered) < maxAge {
		return nil
	}
	return m.steer(ctx)
}

func (m *migration) wants(request int64) bool {
	return slices.ContainsFunc(m.asked.Tables, func(t table) bool { return t.Request == request })
}

// open has the next call of steer open some gates.
func (m *migration) open(which func(*gate) bool) {
	for _, n := range m.nodes {
		for _, g := range n.gates {
			if which(g) {
				g.unwanted = true
				m.steered = time.Time{}
			}
		}
	}
}

// steer steers all nodes, and drops those that fail. Only the origin's failure is an error.
func (m *migration) steer(ctx context.Context) error {
	m.steered = time.Now()
	nodes := slices.Collect(maps.Values(m.nodes))
	for i, err := range parallel.Errors(nodes, func(_ int, n *node) error { return n.steer(ctx, m.asked.Name) }) {
		n := nodes[i]
		switch {
		case n == m.origin && err != nil:
			return err
		case postgres.Is(err, undefinedFunction):
			n.state.Outdated = true
		case err != nil:
			m.Log.Debug("a migration cannot keep its session", "node", n.name, "error", err)
			m.drop(n)
		}
		lost := slices.ContainsFunc(n.gates, func(g *gate) bool {
			held := g.sealed && !g.unwanted
			return held && (err != nil || g.opened())
		})
		if lost && !slices.Contains(m.lost, n.name) {
			m.lost = append(m.lost, n.name)
		}
	}
	return nil
}

func (m *migration) drop(n *node) {
	n.close()
	delete(m.nodes, n.name)
}

// awaitApplied keeps each node closed until it has applied the migration. If the origin is lost, a recovery brings that.
// Unless end is 0, no node is kept waiting once it has the origin's transactions up to there.
func (m *migration) awaitApplied(ctx context.Context, end topology.LSN) {
	committed := time.Now()
	moved := committed
	for len(m.nodes) > 0 && time.Since(moved) < arriveWithin {
		if postgres.Pause(ctx, min(time.Since(committed)/10+10*time.Millisecond, time.Second)) != nil {
			return
		}
		if time.Since(m.steered) > lookEvery {
			_ = m.steer(ctx) // the origin is not among the nodes
		}
		for _, n := range m.nodes {
			switch link := m.link(m.origin.name, n.name); {
			case !slices.ContainsFunc(n.gates, func(g *gate) bool { return !g.ended.Load() }):
				m.release(ctx, n)
			case end != 0 && n.state.Progress[link] > end:
				for _, g := range n.gates {
					g.unwanted = true
				}
			case slices.Contains(n.state.Working, link):
				moved = time.Now()
			}
		}
	}
}
