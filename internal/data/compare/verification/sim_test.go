package verification

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/lab/localpg/pgtest"
	"healer/topology"
)

// A day of a mesh with conflicts, large transactions, new tables and columns, and restarts of servers and
// agents, in fake time. Every row that stays different is found, and no other is reported.
// HEALER_VERIFY_DAYS=100 runs as many days, from HEALER_VERIFY_SEED on.
func TestDaysWithoutAFalseAlarm(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	number := func(name string, otherwise uint64) uint64 {
		n, err := strconv.ParseUint(cmp.Or(os.Getenv(name), fmt.Sprint(otherwise)), 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	first := number("HEALER_VERIFY_SEED", 1)
	for seed := first; seed < first+number("HEALER_VERIFY_DAYS", 1); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { newSim(t, seed).day() })
		})
	}
}

// How soon a row that differs has to be known: a whole table may be compared only every 15 minutes.
const simSoon = 40 * time.Minute

// sim is a mesh with its agents, and what happens to them.
type sim struct {
	*testing.T
	simStore
	agents []*simAgent
	began  time.Time
	next   int
	// old is the table that is to be dropped.
	old topology.TableName
	// since has the rows that differ, with the time and the state since when.
	since map[simRow]simSince
	// events are those that the agents have published; each reads all when it starts, and then what comes.
	events []Difference
	noise  *rand.Rand
	// counts are what has happened, by kind.
	counts map[string]int
}

type simSince struct {
	state string
	at    time.Time
}

// simAgent is what an agent runs, and what it has saved.
type simAgent struct {
	node   string
	ledger *Ledger
	whole  *Whole
	stop   func()
	// lacked is shared with the agent's store.
	lacked map[simCopy]*simTx
	mu     sync.Mutex
	saved  Saved
	tables Tables
	// cached is the last observation.
	cached   topology.Observation
	obstacle string
}

func newSim(t *testing.T, seed uint64) *sim {
	s := &sim{
		T: t, simStore: simStore{simMesh: newSimMesh(seed, "n1", "n2", "n3"), limit: 1000},
		began: time.Now(), since: map[simRow]simSince{}, noise: rand.New(rand.NewPCG(seed, 2)), counts: map[string]int{},
	}
	for _, name := range []string{"account", "entry", "bulk"} {
		s.create(simTable(name), 1)
		for _, n := range s.nodes {
			s.receive(simTable(name), n)
		}
	}
	for _, n := range s.nodes {
		s.agents = append(s.agents, &simAgent{node: n.name})
	}
	return s
}

func simTable(name string) topology.TableName {
	return topology.TableName{Schema: "public", Name: name}
}

func (s *sim) create(table topology.TableName, columns int) {
	s.receives[table] = map[string]map[*simNode]int{}
	for _, n := range s.nodes {
		n.columns[table] = columns
	}
}

// start runs an agent's part in the comparison, from what it has saved.
func (s *sim) start(a *simAgent) {
	ctx, cancel := context.WithCancel(s.Context())
	store := s.simStore
	a.lacked = map[simCopy]*simTx{}
	store.lacked = a.lacked
	mesh := Mesh{
		Engine: store, instead: store,
		Last: func() (topology.Observation, string) {
			a.mu.Lock()
			defer a.mu.Unlock()
			return a.cached, a.obstacle
		},
		Fresh: func(context.Context) (topology.Observation, string) { return s.observe() },
	}
	a.look(s)
	a.ledger = NewLedger(a.saved.Differing, func(d Difference) { s.found(a, d) }, func(d Difference) { s.equal(d) })
	log := slog.New(slog.DiscardHandler)
	whole := NewWhole(WholeOptions{
		Mesh: mesh, Mine: func() bool { return a == s.agents[0] }, Every: 5 * time.Hour, Open: func(time.Time) bool { return true },
		Rechecked: true, Saved: a.tables, Save: func(t Tables) { a.tables = t }, Ledger: a.ledger, Log: log,
	})
	a.whole = whole
	writes := New(Options{
		Node: a.node, Slot: simSlot, Mesh: mesh, Saved: a.saved, Save: func(now Saved) { a.saved = now },
		Ledger: a.ledger, Owe: whole.Owe, Log: log,
	})
	var running sync.WaitGroup
	running.Go(func() { writes.Run(ctx) })
	running.Go(func() { whole.Run(ctx) })
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range s.events {
		a.hear(e)
	}
	a.stop = func() { cancel(); running.Wait() }
}

func (a *simAgent) hear(e Difference) {
	if !e.Equal.IsZero() {
		a.ledger.Unlearn(e.Row, e.Equal)
		return
	}
	if !a.ledger.Learn(Difference{Row: e.Row, Since: e.Since, Cause: e.Cause}) {
		a.whole.Owe(e.Table, ManyDiffer)
	}
}

// publish has all agents hear of an event soon, but not at once: a timer of a synctest bubble that fires at once,
// beside another one, can crash the race detector of Go 1.26.
func (s *sim) publish(e Difference) {
	time.AfterFunc(time.Duration(1+s.noise.IntN(3000))*time.Millisecond, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.events = append(s.events, e)
		for _, a := range s.agents {
			if a.stop != nil {
				a.hear(e)
			}
		}
	})
}

func (a *simAgent) look(s *sim) {
	obs, obstacle := s.observe()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cached, a.obstacle = obs, obstacle
}

// found checks a reported row: nothing that its versions come from may still be on its way.
func (s *sim) found(by *simAgent, d Difference) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts["found, "+cmp.Or(d.Cause, "unknown cause")]++
	row := simRow{d.Table, d.Key[0]}
	if on := s.receives[d.Table]; len(on) < len(s.nodes) {
		s.Errorf("%s: a false alarm by %s: only %d nodes receive the table of %s yet", s.at(), by.node, len(on), row)
	}
	for _, v := range d.Versions {
		wrote := by.lacked[simCopy{v.Node, row}]
		if v.Present {
			wrote = s.commits[v.At]
		}
		for _, n := range s.nodes {
			if !n.has(wrote) {
				s.Errorf("%s: a false alarm by %s: %s of %s has not reached %s: %+v", s.at(), by.node, row, v.Node, n.name, d.Versions)
			}
		}
	}
	s.publish(d)
}

func (s *sim) equal(d Difference) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.publish(d)
}

func (s *sim) at() time.Duration { return time.Since(s.began).Round(time.Second) }

func (r simRow) String() string { return r.table.Name + " " + r.key }

// day runs it all.
func (s *sim) day() {
	for _, a := range s.agents {
		s.start(a)
	}
	for s.at() < 24*time.Hour {
		s.mu.Lock()
		if s.busy() {
			s.happen()
		}
		s.replicate()
		s.mu.Unlock()
		s.tick()
	}
	s.mu.Lock()
	left := s.differing()
	s.mu.Unlock()
	for _, a := range s.agents {
		rows, more := a.ledger.Rows()
		if len(rows) != min(len(left), mostDiffering) || more != (len(left) > mostDiffering) {
			s.Errorf("%s knows %d rows that differ, more: %v, want %d", a.node, len(rows), more, len(left))
			for _, d := range rows {
				delete(left, simRow{d.Table, d.Key[0]})
			}
			for r, state := range left {
				s.Errorf("not known: %s %s since %v, %v", r, state, s.since[r].at.Sub(s.began), s.nodes[0].touched[r])
			}
		}
		a.stop()
	}
	for _, what := range slices.Sorted(maps.Keys(s.counts)) {
		s.Logf("%6d %s", s.counts[what], what)
	}
}

// busy reports whether anything happens now: for three minutes of each half an hour, and not in the last two
// hours. Otherwise a day would take minutes.
func (s *sim) busy() bool { return s.at()%(30*time.Minute) < 3*time.Minute && s.at() < 22*time.Hour }

// tick lets time pass. Now and then it checks what is known.
func (s *sim) tick() {
	pause := time.Duration(300+s.rnd.IntN(900)) * time.Millisecond
	if !s.busy() {
		pause *= 8
	}
	<-time.After(pause)
	if s.rnd.IntN(5) == 0 {
		for _, a := range s.agents {
			a.look(s)
		}
	}
	if s.rnd.IntN(150) == 0 {
		s.check()
	}
}

// check finds rows that differ for long, and that nobody knows, and reported ones that are equal for long.
func (s *sim) check() {
	s.mu.Lock()
	now := s.differing()
	s.mu.Unlock()
	for r, state := range now {
		if s.since[r].state != state {
			s.since[r] = simSince{state, time.Now()}
		}
	}
	known, further := map[simRow]bool{}, false
	for _, a := range s.agents {
		rows, more := a.ledger.Rows()
		further = further || more
		for _, d := range rows {
			known[simRow{d.Table, d.Key[0]}] = true
		}
	}
	for r := range known {
		if _, differs := now[r]; !differs && s.since[r].state != "" {
			s.since[r] = simSince{"", time.Now()}
		}
	}
	for r, since := range s.since {
		_, differs := now[r]
		switch long := time.Since(since.at) > simSoon; {
		case !differs && !known[r]:
			delete(s.since, r)
		case long && differs != known[r] && !(differs && further):
			s.Errorf("%s: %s differs: %v, known: %v for %v: %s", s.at(), r, differs, known[r], time.Since(since.at), since.state)
			s.FailNow()
		}
	}
}

// happen does what applications, operators and accidents do in a moment.
func (s *sim) happen() {
	n := s.nodes[s.rnd.IntN(len(s.nodes))]
	often := func(every time.Duration) bool { return s.rnd.Float64() < 0.75/every.Seconds() }
	if often(time.Second) && n.up {
		s.write(n)
	}
	for _, e := range []struct {
		what  string
		every time.Duration
		do    func(*simNode)
	}{
		{"silent changes", 2 * time.Minute, s.silently},
		{"repairs", time.Minute, func(*simNode) { s.repair() }},
		{"large transactions", 20 * time.Minute, s.large},
		{"truncations", 20 * time.Minute, func(n *simNode) {
			s.commit(n, false, simChange{kind: simTruncate, simRow: simRow{table: simTable("bulk")}})
		}},
		{"new columns", 20 * time.Minute, func(*simNode) { s.column() }},
		{"new tables", 20 * time.Minute, func(*simNode) { s.table() }},
		{"dropped tables", 25 * time.Minute, func(*simNode) { s.dropOne() }},
		{"crashes of servers", 10 * time.Minute, s.restart},
		{"restarts of agents", 10 * time.Minute, s.restartAgent},
		{"stalled streams", 4 * time.Minute, s.stall},
	} {
		if often(e.every) && n.up {
			s.counts[e.what]++
			e.do(n)
		}
	}
	for _, stream := range n.streams {
		stream.lag = time.Duration(s.rnd.IntN(3000)) * time.Millisecond
	}
}

func (s *sim) later(most time.Duration, do func()) {
	time.AfterFunc(time.Second+time.Duration(s.rnd.Int64N(int64(most))), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		do()
	})
}

func (s *sim) value() string { s.next++; return strconv.Itoa(s.next) }

// written are the tables that are written: an old one is not any more.
func (s *sim) written() []topology.TableName {
	return slices.DeleteFunc(slices.SortedFunc(maps.Keys(s.receives), topology.TableName.Compare),
		func(t topology.TableName) bool { return t == s.old })
}

// row is a row that mostly only this node writes. Some rows are written all the time.
func (s *sim) row(n *simNode) simRow {
	tables := s.written()
	owner := n.name
	if s.rnd.IntN(50) == 0 {
		owner = "n1"
	}
	if s.rnd.IntN(4) == 0 {
		return simRow{tables[0], owner}
	}
	return simRow{tables[s.rnd.IntN(len(tables))], owner + "/" + strconv.Itoa(s.rnd.IntN(300))}
}

func (s *sim) change(n *simNode) simChange {
	c := simChange{kind: simInsert, simRow: s.row(n), value: s.value(), extra: s.value()}
	if _, has := n.rows[c.simRow]; has {
		c.kind = simUpdate
		switch s.rnd.IntN(12) {
		case 0, 1:
			c.kind = simDelete
		case 2:
			c.moved = n.name + "/" + s.value()
		}
	}
	return c
}

func (s *sim) write(n *simNode) {
	changes := make([]simChange, 1+s.rnd.IntN(5))
	for i := range changes {
		changes[i] = s.change(n)
	}
	s.commit(n, false, changes...)
}

func (s *sim) silently(n *simNode) { s.commit(n, true, s.change(n)) }

// repair makes a row equal that differs, as an operator does.
func (s *sim) repair() {
	for r := range s.differing() {
		var last *simVersion
		for _, n := range s.nodes {
			if v, has := n.rows[r]; has && (last == nil || v.by.at.After(last.by.at)) {
				last = &v
			}
		}
		for _, n := range s.nodes {
			n.rows[r], n.touched[r] = *last, last.by
		}
		return
	}
}

func (s *sim) large(n *simNode) {
	changes := make([]simChange, 1500)
	for i := range changes {
		changes[i] = simChange{kind: simInsert, simRow: simRow{simTable("bulk"), strconv.Itoa(i)}, value: s.value()}
	}
	s.commit(n, false, changes...)
}

// column adds a column on one node after another.
func (s *sim) column() {
	table := s.row(s.nodes[0]).table
	for _, n := range s.nodes {
		s.later(time.Minute, func() { n.columns[table] = 2 })
	}
}

// table makes a table, which one node after another receives from the others. It is written at once.
func (s *sim) table() {
	if len(s.receives) == 8 {
		return
	}
	table := simTable("new" + s.value())
	s.create(table, 1+s.rnd.IntN(2))
	for _, n := range s.nodes {
		s.later(2*time.Minute, func() { s.receive(table, n) })
	}
}

// dropOne drops a table that was made later, on one node after another, when its last changes are everywhere.
func (s *sim) dropOne() {
	tables := s.written()
	if table := tables[len(tables)-1]; s.old.Name == "" && len(s.receives[table]) == len(s.nodes) && table != simTable("entry") {
		s.old = table
		for i, n := range s.nodes {
			time.AfterFunc(time.Duration(10+i)*time.Minute, func() {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.drop(table, n)
				if i == len(s.nodes)-1 {
					s.old = topology.TableName{}
				}
			})
		}
	}
}

func (s *sim) restart(n *simNode) {
	n.crash()
	s.later(time.Minute, func() { n.up = true })
}

func (s *sim) restartAgent(n *simNode) {
	a := s.agents[slices.Index(s.nodes, n)]
	if a.stop == nil {
		return
	}
	stop := a.stop
	a.stop = nil
	s.mu.Unlock()
	stop()
	s.mu.Lock()
	if s.rnd.IntN(4) == 0 {
		n.gone = len(n.log) // and the log was not kept
	}
	time.AfterFunc(time.Duration(s.rnd.Int64N(int64(5*time.Minute))), func() { s.start(a) })
}

func (s *sim) stall(n *simNode) {
	for _, stream := range n.streams {
		stream.stalled = time.Now().Add(time.Duration(s.rnd.IntN(150)) * time.Second)
		return
	}
}
