package election_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"healer/internal/primary/election"
)

const (
	lease = 1500 * time.Millisecond
	tick  = 25 * time.Millisecond
	every = 300 * time.Millisecond
)

var seeds = flag.Uint64("seeds", 30, "how many random runs TestNeverTwoPrimaries makes")

// member is an agent with a clock and a disk of its own.
type member struct {
	*election.Election // nil while it is down
	name               string
	rate               float64
	disk               election.Memory
	// unfit, paused and diskFull are its present faults.
	unfit, paused, diskFull bool
	sent                    time.Duration
	// withdrawn keeps it from serving when it is elected.
	withdrawn bool
}

type packet struct {
	from, to string
	ballot   election.Ballot
	due      time.Duration
}

// world steps all members in one goroutine, so a seed decides everything. At each step it checks that at most one
// serves, with a greater term than all before, and that it was told to catch up with its predecessor.
type world struct {
	t       *testing.T
	rand    *rand.Rand
	rules   election.Rules
	now     time.Duration
	members []*member
	packets []packet
	cut     map[[2]string]bool
	// loss is the share of packets that are lost, late that of those which take seconds, and come twice.
	loss, late float64
	// served is the last term that served; forgot is set once a member has lost its disk.
	served  election.Term
	changes int
	forgot  bool
}

func newWorld(t *testing.T, seed uint64, nodes, witnesses []string) *world {
	t.Helper()
	w := &world{
		t: t, rand: rand.New(rand.NewPCG(seed, 1)), cut: map[[2]string]bool{},
		rules: election.Rules{Nodes: nodes, Witnesses: witnesses, Lease: lease, Grace: 5 * time.Second},
	}
	for _, name := range slices.Concat(nodes, witnesses) {
		m := &member{name: name, rate: 0.9 + 0.2*w.rand.Float64(), unfit: slices.Contains(witnesses, name)}
		w.members = append(w.members, m)
		w.start(m)
	}
	return w
}

func (w *world) clock(m *member) time.Time {
	return time.Unix(int64(m.rate*1e9), 0).Add(time.Duration(float64(w.now) * m.rate))
}

func (w *world) start(m *member) {
	rules := w.rules
	rules.Self = m.name
	m.Election, m.paused = election.New(rules, m.disk, w.rand.Uint32()|1, w.clock(m)), false
}

func (w *world) member(name string) *member {
	return w.members[slices.IndexFunc(w.members, func(m *member) bool { return m.name == name })]
}

func (w *world) pass(d time.Duration) {
	for end := w.now + d; w.now < end; {
		w.now += tick
		w.packets = slices.DeleteFunc(w.packets, func(p packet) bool {
			m := w.member(p.to)
			if p.due > w.now || m.paused {
				return false
			}
			if m.Election != nil {
				m.Hear(p.from, p.ballot, w.clock(m))
			}
			return true
		})
		for _, m := range w.members {
			if m.Election != nil && !m.paused {
				w.step(m)
			}
		}
		w.primary()
	}
}

func (w *world) step(m *member) {
	now := w.clock(m)
	m.Step(election.Senses{Fit: !m.unfit}, now)
	if memory, unsaved := m.Unsaved(); unsaved && !m.diskFull {
		m.disk = memory
		m.Saved(memory)
	}
	for _, name := range m.Silent(now) {
		if w.member(name).Election == nil && !w.cut[[2]string{m.name, name}] && !w.cut[[2]string{name, m.name}] {
			m.Stopped(name, now, now)
		}
	}
	switch v := m.View(now); {
	case v.Win == 0:
	case v.Stage == election.Elected && !m.withdrawn && w.rand.IntN(4) == 0:
		m.Serve(v.Win, 0)
	case v.Stage == election.Serving && w.served.Node == m.name && w.rand.IntN(200) == 0:
		m.ForgetPredecessors(v.Win)
	}
	if !m.Due(now) && w.now-m.sent < every {
		return
	}
	m.sent = w.now
	b := m.Ballot(now)
	for _, to := range w.members {
		if to == m || w.cut[[2]string{m.name, to.name}] {
			continue
		}
		if w.rand.Float64() >= w.loss {
			w.packets = append(w.packets, packet{m.name, to.name, b, w.now})
		}
		if w.rand.Float64() < w.late {
			w.packets = append(w.packets, packet{m.name, to.name, b, w.now + time.Duration(w.rand.Int64N(int64(4*lease)))})
		}
	}
}

// primary asks every member, also the paused ones: they may go on at any moment.
func (w *world) primary() (name string) {
	w.t.Helper()
	for _, m := range w.members {
		if m.Election == nil {
			continue
		}
		v := m.View(w.clock(m))
		if v.Win == 0 || v.Stage != election.Serving {
			continue
		}
		if name != "" {
			w.t.Fatalf("at %s both %s and %s are the primary", w.now, name, m.name)
		}
		name = m.name
		if was := w.served; was.Node != name && was.Node != "" {
			w.changes++
			if !w.forgot && (v.Term.Number <= was.Number || !slices.Contains(v.Owed, was.Node)) {
				w.t.Fatalf("at %s %+v follows %+v, and has caught up with %v", w.now, v.Term, was, v.Owed)
			}
		}
		w.served = v.Term
	}
	return name
}

func (w *world) expect(within time.Duration, want string) {
	w.t.Helper()
	for end := w.now + within; w.primary() != want; w.pass(tick) {
		if w.now >= end {
			w.t.Fatalf("after %s the primary is %q, want %q", within, w.primary(), want)
		}
	}
}

func (w *world) stays(d time.Duration, want string) {
	w.t.Helper()
	for end := w.now + d; w.now < end; w.pass(tick) {
		if got := w.primary(); got != want {
			w.t.Fatalf("at %s the primary is %q, want %q", w.now, got, want)
		}
	}
}

func (w *world) gone(m *member) {
	for _, o := range w.members {
		if o.Election != nil && !o.paused {
			o.Gone(m.name, w.clock(o))
		}
	}
}

// harm makes or mends one fault.
func (w *world) harm(forget bool) {
	m, other := w.members[w.rand.IntN(len(w.members))], w.members[w.rand.IntN(len(w.members))]
	if p := w.primary(); p != "" && w.rand.IntN(2) == 0 {
		m = w.member(p)
	}
	switch kind := w.rand.IntN(12); {
	case kind < 2:
		w.mend()
	case m.Election == nil:
		w.start(m)
	case kind == 2:
		w.cut[[2]string{m.name, other.name}] = true
	case kind == 3:
		w.cut[[2]string{m.name, other.name}], w.cut[[2]string{other.name, m.name}] = true, true
	case kind == 4:
		for _, o := range w.members {
			w.cut[[2]string{m.name, o.name}], w.cut[[2]string{o.name, m.name}] = true, true
		}
	case kind == 5:
		m.paused = !m.paused
	case kind == 6:
		m.Election = nil
		w.pass(tick)
		w.gone(m)
	case kind == 7 && forget:
		m.disk, w.forgot = election.Memory{}, true
		w.start(m)
	case kind <= 8:
		w.start(m)
	case kind == 9 && w.rand.IntN(2) == 0:
		for _, o := range w.members {
			if o != m {
				o.Election = nil
			}
		}
	case kind == 9:
		m.Yield(other.name, w.clock(m))
	case kind == 10:
		m.diskFull = true
	default:
		m.unfit = true
	}
}

func (w *world) mend() {
	clear(w.cut)
	for _, m := range w.members {
		m.paused, m.diskFull, m.unfit = false, false, slices.Contains(w.rules.Witnesses, m.name)
		if m.Election == nil {
			w.start(m)
		}
	}
}

// TestNeverTwoPrimaries: under any faults, with clocks that differ in time and by up to 22 % in speed; and when the
// faults end there is one.
func TestNeverTwoPrimaries(t *testing.T) {
	changes := 0
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			shape := [][2][]string{
				{{"n1", "n2", "n3"}, nil}, {{"n1", "n2"}, {"w1"}}, {{"n1", "n2", "n3", "n4"}, nil}, {{"n1", "n2", "n3"}, nil}, {{"n1", "n2", "n3", "n4", "n5"}, nil},
			}[seed%5]
			w := newWorld(t, seed, shape[0], shape[1])
			w.loss, w.late = 0.3*w.rand.Float64(), 0.1*w.rand.Float64()
			for range 70 {
				w.harm(seed%3 == 0)
				w.pass(time.Duration(w.rand.ExpFloat64() * float64(lease) / 2))
			}
			w.mend()
			w.loss, w.late = 0, 0
			w.pass(8 * lease)
			if w.primary() == "" {
				t.Fatal("there is no primary after the faults")
			}
			w.stays(2*lease, w.primary())
			changes += w.changes
		})
	}
	if uint64(changes) < 4**seeds {
		t.Errorf("the role has moved only %d times", changes)
	}
}

func three(t *testing.T) *world {
	t.Helper()
	w := newWorld(t, 1, []string{"n2", "n3", "n1"}, nil)
	w.expect(10*tick, "n2") // all agree, so nobody waits for what it may have forgotten
	w.stays(2*lease, "n2")
	return w
}

func TestRoleMovesByPreferenceAndStays(t *testing.T) {
	w := three(t)
	w.member("n2").Election = nil
	w.stays(lease/2, "")
	w.expect(lease, "n3")
	w.start(w.member("n2"))
	w.stays(4*lease, "n3")
	for _, m := range w.members {
		m.Election = nil
	}
	w.pass(every)
	w.start(w.member("n2"))
	w.start(w.member("n1"))
	w.stays(2*lease, "")
	w.start(w.member("n3"))
	w.expect(2*every, "n3")
	if w.served.Number != 2 {
		t.Errorf("term %d after one change", w.served.Number)
	}
}

func TestNobodyWaitsForTheLeaseOfAnAgentThatIsGone(t *testing.T) {
	w := three(t)
	old := w.member("n2")
	old.Election = nil
	w.pass(2 * tick)
	w.gone(old)
	w.start(old) // at once, and it remembers that it was the primary
	old.unfit = true
	w.expect(2*every, "n3")
	old.unfit = false
	w.stays(2*lease, "n3")
}

func TestReportOfAGoneAgentIsVoidOnceItIsHeardAgain(t *testing.T) {
	w := three(t)
	n1 := w.member("n1")
	asked := w.clock(n1)
	w.pass(2 * every)
	n1.Gone("n2", asked)
	if !n1.Awaits("n2", w.clock(n1)) {
		t.Error("n1 has dropped its promise")
	}
}

func TestRestartedPrimaryGoesOn(t *testing.T) {
	w := three(t)
	w.start(w.member("n2"))
	w.expect(2*every, "n2")
	if w.changes != 0 || w.served.Number != 1 {
		t.Errorf("%d changes, term %d", w.changes, w.served.Number)
	}
}

func TestHandoverNeedsNoLease(t *testing.T) {
	w := three(t)
	m := w.member("n2")
	m.Yield("n1", w.clock(m))
	w.expect(2*every, "n1")
	w.stays(2*tick, "n1")
	m = w.member("n1")
	if !m.View(w.clock(m)).Handed {
		t.Error("n1 does not know that it was handed the role")
	}
	m.Yield("n2", w.clock(m))
	w.expect(2*every, "n2")
	w.stays(3*lease, "n2")
}

func TestWithdrawalOutlastsALapseOfTheLease(t *testing.T) {
	w := three(t)
	m := w.member("n2")
	win := m.View(w.clock(m)).Win
	m.Withdraw(win, "it hands over")
	m.withdrawn = true
	for w.loss = 1; m.View(w.clock(m)).Win == win; {
		w.pass(tick)
	}
	w.loss = 0
	w.stays(2*lease, "")
	m.Serve(win, 0) // too late
	w.stays(lease, "")
	m.Serve(m.View(w.clock(m)).Win, 0)
	w.expect(2*tick, "n2")
}

func TestPrimaryThatHearsNobodyLetsGo(t *testing.T) {
	w := three(t)
	w.cut[[2]string{"n1", "n2"}], w.cut[[2]string{"n3", "n2"}] = true, true
	w.expect(2*lease, "n3")
}

func TestTwoNodesNeedEachOther(t *testing.T) {
	w := newWorld(t, 1, []string{"n1", "n2"}, nil)
	w.expect(every, "n1")
	w.member("n1").Election = nil
	w.pass(tick)
	w.gone(w.member("n1"))
	w.stays(8*lease, "")
}

func TestPrimaryOutlivesTheOtherAgents(t *testing.T) {
	w := three(t)
	n1, n3 := w.member("n1"), w.member("n3")
	n1.Election, n3.Election = nil, nil
	w.stays(8*lease, "n2")
	w.start(n1)
	w.stays(2*lease, "n2")
	n1.Election = nil
	w.stays(2*lease, "n2")

	// They start behind a partition, and keep their promises until it has let go.
	for _, m := range []*member{n1, n3} {
		w.cut[[2]string{m.name, "n2"}], w.cut[[2]string{"n2", m.name}] = true, true
		w.start(m)
	}
	w.expect(lease, "")
	w.expect(w.rules.Grace+lease, "n3")
}

// TestPromiseIsKeptFromWhenTheAgentListens: until then the primary finds it stopped.
func TestPromiseIsKeptFromWhenTheAgentListens(t *testing.T) {
	began := time.Unix(1000, 0)
	e := election.New(election.Rules{Self: "n1", Nodes: []string{"n1", "n2", "n3"}, Lease: lease}, election.Memory{For: "n2", Lease: lease, Complete: true}, 1, began)
	listens := began.Add(2 * lease)
	e.Step(election.Senses{}, listens)
	if !e.Awaits("n2", listens.Add(lease-tick)) || e.Awaits("n2", listens.Add(lease)) {
		t.Error("the promise does not last one lease from the first step")
	}
}
