package conflict

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"healer/internal/sql/keyset"
)

// The row of the model has these columns. The last is a TOAST value, which an UPDATE sends only if it has changed it.
var modelColumns = []string{"a", "b", "c", "big"}

const toasted = 3

// update is a client's write. saw are all writes that its node had before.
type update struct {
	keyset.Stamp
	row     []string
	changed []int
	saw     []*update
}

// copyOfRow is the row on one node, with that node's log and the updates that are on their way to it.
type copyOfRow struct {
	name    string
	skew    int64
	row     []string
	stamp   keyset.Stamp
	xmin    int
	log     *ColumnLog
	saw     []*update
	waiting map[string][]*update
}

// rowMesh is nodes that apply updates as PostgreSQL does: whole rows, in whatever order the links bring them.
type rowMesh struct {
	nodes   []*copyOfRow
	clock   int64
	updates []*update
}

func newRowMesh(skews ...int64) *rowMesh {
	m, born := &rowMesh{clock: 10_000}, keyset.Stamp{At: 10, Author: "n1"}
	for i, skew := range skews {
		n := &copyOfRow{name: fmt.Sprint("n", i+1), skew: skew, row: []string{"-", "-", "-", "-"}, stamp: born, log: &ColumnLog{}, waiting: map[string][]*update{}}
		n.log.Received(born)
		if i == 0 {
			n.log.Replaced(born)
		}
		m.nodes = append(m.nodes, n)
	}
	return m
}

func (m *rowMesh) tick(n *copyOfRow) keyset.Stamp {
	m.clock += 10
	return keyset.Stamp{At: m.clock + n.skew, Author: n.name}
}

// write gives columns a value that none has had, and saves the others as it has read them.
func (m *rowMesh) write(at int, columns ...int) *update {
	n := m.nodes[at]
	u := &update{Stamp: m.tick(n), row: slices.Clone(n.row), changed: columns, saw: slices.Clone(n.saw)}
	var values []ColumnValue
	for _, c := range columns {
		u.row[c] = fmt.Sprint(len(m.updates) + 1)
		values = append(values, ColumnValue{modelColumns[c], []byte(u.row[c])})
	}
	n.log.Updated(u.Stamp, values)
	n.row, n.stamp, n.xmin, n.saw, m.updates = slices.Clone(u.row), u.Stamp, n.xmin+1, append(n.saw, u), append(m.updates, u)
	for _, o := range m.nodes {
		if o != n {
			o.waiting[n.name] = append(o.waiting[n.name], u)
		}
	}
	return u
}

func (m *rowMesh) deliver(to, from int) bool {
	n, link := m.nodes[to], m.nodes[from].name
	if len(n.waiting[link]) == 0 {
		return false
	}
	u, own := n.waiting[link][0], n.row[toasted]
	n.log.Received(u.Stamp)
	n.row, n.stamp, n.xmin, n.saw, n.waiting[link] = slices.Clone(u.row), u.Stamp, n.xmin+1, append(n.saw, u), n.waiting[link][1:]
	if !slices.Contains(u.changed, toasted) {
		n.row[toasted] = own
	}
	return true
}

func (m *rowMesh) barrier() { m.barrierOf(len(m.nodes)) }

// barrierOf delivers all between the first nodes.
func (m *rowMesh) barrierOf(nodes int) {
	for more := true; more; {
		more = false
		for i := range nodes * nodes {
			more = m.deliver(i/nodes, i%nodes) || more
		}
	}
}

// situationOf is what a comparison of some nodes finds.
func situationOf(nodes []*copyOfRow) (Situation, Columns) {
	s, c := Situation{Touch: &keyset.Row{}, Strict: true}, Columns{Names: modelColumns, Altered: make([]int64, len(modelColumns))}
	for _, n := range nodes {
		s.Names = append(s.Names, n.name)
		s.Versions = append(s.Versions, Version{Present: true, Digest: strings.Join(n.row, " "), Stamp: n.stamp, LogSince: 1, Columns: n.log.Clone()})
		c.Values = append(c.Values, bytesOf(n.row))
	}
	return s, c
}

func bytesOf(row []string) (out [][]byte) {
	for _, v := range row {
		out = append(out, []byte(v))
	}
	return out
}

// judge returns the writes that a comparison would make. Each does nothing if the row has changed on its node.
func judge(nodes []*copyOfRow) (writes []func()) {
	s, c := situationOf(nodes)
	merged, due := LastUpdateWins.MergeColumns(s, c)
	if d := LastUpdateWins.Decide(s); !due && d.Winner >= 0 {
		merged = Merged{Verdict: d, Values: c.Values[d.Winner]}
	}
	for _, at := range merged.Losers {
		n, xmin := nodes[at], nodes[at].xmin
		writes = append(writes, func() {
			if n.xmin == xmin {
				n.store(merged)
			}
		})
	}
	return writes
}

func (n *copyOfRow) store(m Merged) (values []ColumnValue) {
	for i, v := range m.Values {
		n.row[i], values = string(v), append(values, ColumnValue{modelColumns[i], v})
	}
	n.stamp, n.xmin = m.By, n.xmin+1
	return values
}

// repair stores a decision about all columns.
func (n *copyOfRow) repair(m Merged) { n.log.Repaired(m.By, n.store(m)) }

func (m *rowMesh) settle() {
	m.barrier()
	for _, write := range judge(m.nodes) {
		write()
	}
}

// live lets clients write, links deliver and agents compare. These may not reach the last node, write late, or are killed
// before they have written all.
func (m *rowMesh) live(rng *rand.Rand) {
	var due []func()
	for range rng.IntN(40) {
		switch node, n := rng.IntN(len(m.nodes)), rng.IntN(10); {
		case n < 3:
			m.write(node, rng.Perm(len(modelColumns))[:rng.IntN(3)]...)
		case n < 7:
			m.deliver(node, rng.IntN(len(m.nodes)))
		case n < 8:
			reached := max(2, len(m.nodes)-rng.IntN(2))
			m.barrierOf(reached)
			due = append(due, judge(m.nodes[:reached])...)
		case len(due) > 0:
			i := rng.IntN(len(due))
			due[i]()
			due = slices.Delete(due, i, i+1)
		}
	}
}

// lastChanges returns the values that a column may end with: that of the last change if the clocks are right, and else that
// of any change over which no other was made.
func (m *rowMesh) lastChanges(column int, clocksRight bool) (values []string) {
	changes := slices.DeleteFunc(slices.Clone(m.updates), func(u *update) bool { return !slices.Contains(u.changed, column) })
	if len(changes) == 0 {
		return []string{"-"}
	}
	if clocksRight {
		changes = changes[len(changes)-1:]
	}
	for _, u := range changes {
		if !slices.ContainsFunc(changes, func(later *update) bool { return slices.Contains(later.saw, u) }) {
			values = append(values, u.row[column])
		}
	}
	return values
}

// Whatever clients, links and agents have done: one comparison gives each column its last change on all nodes, no further
// one writes anything, and the order of the nodes does not matter.
func TestEachColumnEndsWithItsLastChange(t *testing.T) {
	t.Parallel()
	lostThoughEqual := 0
	for seed := range uint64(4000) {
		rng := rand.New(rand.NewPCG(seed, 2)) //nolint:gosec // repeatable
		skews, clocksRight := make([]int64, 2+rng.IntN(3)), seed%2 == 0
		for i := 0; !clocksRight && i < len(skews); i++ {
			skews[i] = rng.Int64N(100) * 10
		}
		m := newRowMesh(skews...)
		m.live(rng)
		m.barrier()
		s, c := situationOf(m.nodes)
		merged, due := LastUpdateWins.MergeColumns(s, c)
		if due && Equal(s.Versions) {
			lostThoughEqual++
		}
		slices.Reverse(m.nodes)
		if other, _ := LastUpdateWins.MergeColumns(situationOf(m.nodes)); other.By != merged.By || !sameValues(other.Values, merged.Values) {
			t.Fatalf("seed %d: %q by %v, but %q by %v in another order", seed, merged.Values, merged.By, other.Values, other.By)
		}
		m.settle()
		for _, n := range m.nodes {
			for column, got := range n.row {
				if want := m.lastChanges(column, clocksRight); !slices.Contains(want, got) || got != m.nodes[0].row[column] {
					t.Fatalf("seed %d: %s has %v, want one of %v in column %d, as on all nodes", seed, n.name, n.row, want, column)
				}
			}
		}
		if len(judge(m.nodes)) > 0 {
			t.Fatalf("seed %d: the merged row is written again", seed)
		}
	}
	if lostThoughEqual < 20 {
		t.Errorf("only %d runs have ended with equal rows that lack a change", lostThoughEqual)
	}
}

// crossed is a mesh in which n1 has changed column a and then n2 column b, each without the other's change.
func crossed() *rowMesh {
	m := newRowMesh(0, 0, 0)
	m.write(0, 0)
	m.write(1, 1)
	m.barrier()
	return m
}

func TestColumnsAreMergedOnlyOnEvidence(t *testing.T) {
	t.Parallel()
	between := crossed().updates[0].At + 1
	for name, c := range map[string]struct {
		change func(*Situation, *Columns)
		merged bool
	}{
		"all is known":               {func(*Situation, *Columns) {}, true},
		"a log is missing":           {func(s *Situation, _ *Columns) { s.Versions[2].Columns = nil }, false},
		"a log has no beginning":     {func(s *Situation, _ *Columns) { s.Versions[2].LogSince = 0 }, false},
		"a log begins later":         {func(s *Situation, _ *Columns) { s.Versions[2].LogSince = between }, false},
		"columns were forgotten":     {func(s *Situation, _ *Columns) { s.Versions[2].ColumnsSince = between }, false},
		"the column was altered":     {func(_ *Situation, c *Columns) { c.Altered[0] = between }, false},
		"another column was altered": {func(_ *Situation, c *Columns) { c.Altered[2] = between }, true},
		"an operator has chosen":     {func(s *Situation, _ *Columns) { s.Source = "n1" }, false},
		"a lost node has written too": {func(s *Situation, _ *Columns) {
			s.Versions[2].Columns.Received(keyset.Stamp{At: between, Author: "n4"})
		}, false},
		"the row was inserted anew": {func(s *Situation, _ *Columns) {
			s.Versions[2].Columns.Replaced(keyset.Stamp{At: between, Author: "n3"})
		}, false},
		"the row was deleted last": {func(s *Situation, c *Columns) {
			s.Versions[2], c.Values[2] = Version{Absence: Logged, Stamp: keyset.Stamp{At: between + 100, Author: "n3"}, LogSince: 1, Columns: &ColumnLog{}}, nil
		}, false},
	} {
		s, columns := situationOf(crossed().nodes)
		c.change(&s, &columns)
		if got, merged := LastUpdateWins.MergeColumns(s, columns); merged != c.merged {
			t.Errorf("%s: merged is %t: %q", name, merged, got.Values)
		}
	}
	if _, merged := KeepLocal.MergeColumns(situationOf(crossed().nodes)); merged {
		t.Error("merged under keep_local")
	}
}

// A change stays lost once a constraint has refused it or an operator has undone the merge, also after later conflicts.
func TestADecisionOutlastsTheChangesBeforeIt(t *testing.T) {
	t.Parallel()
	for name, decide := range map[string]func(*rowMesh){
		"refused": func(m *rowMesh) {
			s, c := situationOf(m.nodes)
			merged, _ := LastUpdateWins.MergeColumns(s, c)
			stands := merged.Refused(s, c)
			for _, at := range stands.Losers {
				m.nodes[at].repair(stands)
			}
		},
		"undone": func(m *rowMesh) {
			saved := bytesOf(m.nodes[0].row)
			m.settle()
			undo := Merged{Verdict: Verdict{By: m.tick(m.nodes[0])}, Values: saved}
			for _, n := range m.nodes {
				n.repair(undo)
			}
		},
	} {
		for _, equal := range []bool{false, true} {
			m := crossed()
			if equal {
				m.write(0) // n1 saves the row as it has read it
				m.barrier()
			}
			decide(m)
			c, big := m.write(2, 2), m.write(1, toasted)
			m.settle()
			if !slices.Equal(m.nodes[0].row, []string{"-", "2", c.row[2], big.row[toasted]}) {
				t.Errorf("%s, equal before %t: %v", name, equal, m.nodes[0].row)
			}
		}
	}
}
