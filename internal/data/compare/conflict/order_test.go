package conflict

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"healer/internal/sql/keyset"
)

func proving(v Version, order ...Precedence) Version {
	v.Log = &RowLog{Order: order}
	return v
}

func insertedBy(insert keyset.Stamp, v Version) Version {
	v.Inserted = insert
	return v
}

// The clock of n2 is ahead by 100, and n1 is lost.
func TestProvedOrder(t *testing.T) {
	t.Parallel()
	opened, paid, lostPaid, beside := at(110, "n2"), at(20, "n3"), at(20, "n1"), at(25, "n4")
	open, saw := row("open", opened), Precedence{Earlier: opened, Later: paid}
	changed := Precedence{Earlier: opened, Later: lostPaid, ByInsert: true}
	ofLost := insertedBy(opened, proving(row("paid", lostPaid), changed))
	reinserted := insertedBy(opened, open)
	reinserted.Reinserted = true
	for name, c := range map[string]struct {
		n2, n3, n4 Version
		want       keyset.Stamp
	}{
		"without proof the clocks decide":     {open, row("paid", paid), open, opened},
		"the author had the other write":      {open, proving(row("paid", paid), saw), open, paid},
		"and has deleted the row":             {open, proving(deleted(paid), saw), open, paid},
		"a row inserted after a deletion":     {deleted(opened), proving(row("paid", paid), saw), Version{}, paid},
		"an earlier write of that node":       {open, proving(row("paid", paid), saw), row("draft", at(105, "n2")), paid},
		"a later write of that node":          {row("shut", at(115, "n2")), proving(row("paid", paid), saw), open, at(115, "n2")},
		"a concurrent write is later":         {open, proving(row("paid", paid), saw), row("other", beside), beside},
		"a concurrent write is earlier":       {open, proving(row("paid", paid), saw), row("other", at(15, "n4")), paid},
		"no node has the follower":            {open, proving(row("old", at(5, "n4")), saw), open, opened},
		"through a third write":               {open, proving(row("paid", paid), Precedence{Earlier: at(120, "n4"), Later: paid}), proving(row("other", at(120, "n4")), Precedence{Earlier: opened, Later: at(120, "n4")}), paid},
		"logs that contradict each other":     {proving(open, Precedence{Earlier: paid, Later: opened}), proving(row("paid", paid), saw), open, opened},
		"the clock was set right":             {proving(row("shut", at(30, "n2")), Precedence{Earlier: opened, Later: at(22, "n2")}), proving(row("paid", paid), saw), open, at(30, "n2")},
		"a change follows the INSERT":         {insertedBy(opened, open), ofLost, open, lostPaid},
		"unless the key had another row":      {reinserted, ofLost, open, opened},
		"or another node has inserted one":    {open, ofLost, insertedBy(at(10, "n1"), row("paid", lostPaid)), opened},
		"or its author's log does not say so": {open, row("paid", paid), proving(row("paid", paid), Precedence{Earlier: opened, Later: paid, ByInsert: true}), opened},
	} {
		s := Situation{Names: []string{"n2", "n3", "n4"}, Versions: []Version{c.n2, c.n3, c.n4}, Touch: &keyset.Row{}, Watched: true, Strict: true}
		if d := LastUpdateWins.Decide(s); d.By != c.want {
			t.Errorf("%s: %+v, want the write %v", name, d, c.want)
		}
	}
	// What only seemed a conflict is none under any policy.
	s := Situation{
		Names: []string{"n2", "n3"}, Versions: []Version{open, ofLost},
		Touch: &keyset.Row{Holders: []string{"n3"}}, Lost: map[string]keyset.Span{"n1": {First: 20, Last: 20}},
	}
	for _, r := range []Resolution{LastUpdateWins, ApplyRemote, KeepLocal, FirstUpdateWins} {
		if d := r.Decide(s); d.By != lostPaid {
			t.Errorf("%s: %+v", r, d)
		}
	}
}

func TestDisputed(t *testing.T) {
	t.Parallel()
	older, newer := row("older", at(10, "n2")), row("newer", at(20, "n3"))
	ofGap, frozen := row("older", at(10, "n1")), atLatest("older", 5)
	frozen.Sequence = "s"
	for name, c := range map[string]struct {
		n2, n3  Version
		holders []string
		want    bool
	}{
		"the loser's author has kept it":     {older, newer, nil, true},
		"the loser's author has the winner":  {newer, older, nil, false},
		"a deletion that would lose":         {deleted(older.Stamp), newer, nil, true},
		"the source has kept a lost write":   {ofGap, newer, []string{"n2"}, true},
		"the source has written over it":     {ofGap, newer, []string{"n3"}, false},
		"an old row":                         {atLatest("older", 5), newer, nil, false},
		"an old row with a number given out": {frozen, newer, nil, true},
	} {
		s := Situation{
			Names: []string{"n2", "n3"}, Versions: []Version{c.n2, c.n3},
			Touch: &keyset.Row{Holders: c.holders}, Lost: map[string]keyset.Span{"n1": {First: 10, Last: 10}},
		}
		if got := LastUpdateWins.Disputed(s); got != c.want {
			t.Errorf("%s: %t", name, got)
		}
	}
}

// skewedMesh has nodes with wrong clocks that write one row, and apply each other's writes in any order or never.
type skewedMesh struct {
	Situation
	// applied has the writes in each node's log, past all that the author of a write had when it made it.
	applied [][]keyset.Stamp
	past    map[keyset.Stamp]map[keyset.Stamp]bool
}

func drawSkewedMesh(t *rapid.T, skew int64) skewedMesh {
	names := []string{"n1", "n2", "n3", "n4"}
	m := skewedMesh{
		Situation{Names: names, Versions: make([]Version, len(names)), Touch: &keyset.Row{}},
		make([][]keyset.Stamp, len(names)),
		map[keyset.Stamp]map[keyset.Stamp]bool{},
	}
	clocks := rapid.SliceOfN(rapid.Int64Range(100-skew, 100+skew), len(names), len(names)).Draw(t, "clocks")
	var writes []keyset.Stamp
	for now := range int64(rapid.IntRange(1, 14).Draw(t, "steps")) {
		node := rapid.IntRange(0, len(names)-1).Draw(t, "node")
		if len(writes) > 0 && rapid.Bool().Draw(t, "applies") {
			m.store(node, rapid.SampledFrom(writes).Draw(t, "write"))
			continue
		}
		w := at(clocks[node]+now, names[node])
		m.write(node, w)
		writes = append(writes, w)
	}
	for node, v := range m.Versions {
		if !v.Present {
			m.store(node, writes[0])
		}
	}
	return m
}

func (m skewedMesh) write(node int, w keyset.Stamp) {
	m.past[w] = map[keyset.Stamp]bool{}
	v := &m.Versions[node]
	if v.Log == nil {
		v.Log = &RowLog{}
	}
	for _, had := range m.applied[node] {
		m.past[w][had] = true
		maps.Copy(m.past[w], m.past[had])
		v.Log.Order = append(v.Log.Order, Precedence{Earlier: had, Later: w})
	}
	m.store(node, w)
}

func (m skewedMesh) store(node int, w keyset.Stamp) {
	v := &m.Versions[node]
	v.Present, v.Digest, v.Stamp, m.applied[node] = true, fmt.Sprint(w), w, append(m.applied[node], w)
}

// No version wins against one that has followed it. Of writes that nothing has followed, the last by the clocks wins.
// And the order of the nodes makes no difference.
func TestNoWriteBeatsItsFollower(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := drawSkewedMesh(t, 20)
		d := LastUpdateWins.Decide(m.Situation)
		for _, v := range m.Versions {
			followed := slices.ContainsFunc(slices.Collect(maps.Values(m.past)), func(past map[keyset.Stamp]bool) bool { return past[v.Stamp] })
			if m.past[v.Stamp][d.By] || !followed && v.Stamp.After(d.By) {
				t.Fatalf("%v wins against %v", d.By, v.Stamp)
			}
		}
		slices.Reverse(m.Names)
		slices.Reverse(m.Versions)
		if again := LastUpdateWins.Decide(m.Situation); again.By != d.By {
			t.Fatalf("%v wins, and in another order %v", d.By, again.By)
		}
	})
}

func TestRightClocksNeedNoProof(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m, r := drawSkewedMesh(t, 0), rapid.SampledFrom([]Resolution{LastUpdateWins, ApplyRemote, KeepLocal, FirstUpdateWins}).Draw(t, "policy")
		with := r.Decide(m.Situation)
		for i := range m.Versions {
			m.Versions[i].Log = nil
		}
		if without := r.Decide(m.Situation); with.By != without.By {
			t.Fatalf("%v wins with the logs, %v without", with.By, without.By)
		}
	})
}
