package merge

import (
	"strconv"
	"strings"
	"testing"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/sql/keyset"
	"healer/postgres/engine"
	"healer/topology"
)

// recorded makes the records of three nodes. A commit such as b12 is one of n2 at time 12; with a capital it is a repair.
// young makes the subscriptions younger than the records; with readOn the slots have survived the fork.
func recorded(t *testing.T, n1, others string, young, readOn bool) records {
	t.Helper()
	r := records{node: "n1", read: 100, commits: map[string]engine.Commits{}}
	names := []string{"n1", "n2", "n3"}
	for i, text := range []string{n1, others, others} {
		commits := engine.Commits{Made: map[string]uint64{}}
		for _, word := range strings.Fields(text) {
			at, err := strconv.ParseInt(word[1:], 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			commits.Next++
			commits.List = append(commits.List, engine.Commit{XID: commits.Next, At: at, Author: names[strings.ToLower(word)[0]-'a'], Repair: word[0] < 'a'})
		}
		n := topology.NodeState{Name: names[i]}
		if readOn {
			n.Slots = []topology.Slot{{Name: "slot"}}
		}
		for _, p := range names {
			if p != n.Name {
				n.Subscriptions = append(n.Subscriptions, topology.Subscription{Provider: p, Origin: p, Slot: "slot", Progress: 1})
			}
			if young {
				commits.Made[p] = 1
			}
		}
		r.commits[n.Name], r.seen.Nodes = commits, append(r.seen.Nodes, n)
	}
	return r
}

func TestWhereHistoriesPart(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		n1, others          string
		young, readOn       bool
		equal, lacks, wrote int64
	}{
		"a tail":                                {n1: "b1 c2 a3 a9", others: "b1 c2 a3 a5", lacks: 5, wrote: 9},
		"only the slots are gone":               {n1: "b1 c2 a3", others: "b1 c2 a3", lacks: 100, wrote: 100},
		"a hole, and n1 has read on":            {n1: "b1 c2 a3 b8", others: "b1 c2 a3 b4 a5 b8", lacks: 4, wrote: 100},
		"n1 was far behind n2":                  {n1: "b1 c2 a7 b5", others: "b1 c2 b3 b5 a7 a8", lacks: 3, wrote: 100},
		"a change found no row before the fork": {n1: "b1 b3 c4 a5", others: "b1 b2 b3 c4 a5 a6", lacks: 6, wrote: 100},
		"n3 writes nothing":                     {n1: "b1 a3", others: "b1 a3 a5", lacks: 5, wrote: 100},
		"the others have read on behind a tail": {n1: "b1 c2 a3 a8 a9", others: "b1 c2 a3 a5 a9", readOn: true, lacks: 5, wrote: 8},
		"the records may begin behind the fork": {n1: "b7 c8 a9", others: "b7 c8 a9", readOn: true},
		"all have read on in a young mesh":      {n1: "b1 c2 a3 b8 a9", others: "b1 c2 a3 b4 b8 a9", young: true, readOn: true, lacks: 4, wrote: 100},
		"an old backup":                         {n1: "b1 c2 a3 b60", others: "b50 c51 a52 b60"},
		"an old backup and new subscriptions":   {n1: "b60", others: "b50 c51 a52 b60", young: true, wrote: 100},
		"an interrupted merge":                  {n1: "b1 c2 a3 a9 A5", others: "b1 c2 a3 a5 A9", lacks: 5, wrote: 9},
		"a backup from before a merge":          {n1: "b1 c2 a3", others: "b1 c2 a3 A9 a20", lacks: 9, wrote: 100},
		"a backup from after a merge":           {n1: "b1 c2 a3 a9 A5", others: "b1 c2 a3 a5 A9 a20", equal: 10, lacks: 20, wrote: 100},
	} {
		r := recorded(t, c.n1, c.others, c.young, c.readOn)
		r.equal = c.equal
		if l := r.ledger(); l.lacks != c.lacks || l.wrote != c.wrote {
			t.Errorf("%s: n1 lacks from %d on and wrote from %d on, want %d and %d", name, l.lacks, l.wrote, c.lacks, c.wrote)
		}
	}
}

// A transaction of which an interrupted merge has copied rows is still missing: its other rows are not deleted ones.
func TestHalfCopiedIsNotHad(t *testing.T) {
	t.Parallel()
	l := recorded(t, "b1 c2 a3 A5", "b1 c2 a3 a5", false, false).ledger()
	if had, known := l.Had(conflict.Returned, "n1", moment(5)); had || !known {
		t.Errorf("had %t, known %t", had, known)
	}
}

// n1's change of a key hits the wrong row only if n1 never had the survivors' INSERT of it.
func TestMisdirectedChanges(t *testing.T) {
	t.Parallel()
	l := recorded(t, "b1 c2 a3 b7 a8 a9", "b1 c2 a3 a5 b6 b7 a9", false, true).ledger()
	change := func(key, author string, at int64, inserted bool) evidence.TailChange {
		return evidence.TailChange{Key: keyset.Key{key}, Author: author, At: moment(at), Inserted: inserted}
	}
	got := l.misdirected(&evidence.TailTable{Changes: []evidence.TailChange{
		change("reused", "n1", 5, true), change("old", "n1", 5, false), change("reused", "n2", 6, false), change("received", "n2", 7, true),
		change("reused", "n1", 9, false), change("old", "n1", 9, false), change("received", "n1", 9, false),
		change("written since", "n1", 5, true), change("written since", "n1", 9, false), change("written since", "n2", 10, false),
		change("made anew", "n1", 5, false), change("made anew", "n1", 5, true), change("made anew", "n1", 9, false),
	}})
	if row := got[keyset.Key{"reused"}.ID()]; len(got) != 3 || row.right.Author != "n2" || !row.revertible {
		t.Errorf("%+v", got)
	}
	for _, key := range []string{"written since", "made anew"} {
		if row := got[keyset.Key{key}.ID()]; !row.hit || row.revertible {
			t.Errorf("%s: %+v", key, row)
		}
	}
}

// The sides count as separate only if nothing can cross the fork: rows are then judged without waiting for replication.
func TestSeparate(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		node string
		sub  topology.Subscription
		want bool
	}{
		"survivors read from each other": {"n2", topology.Subscription{Provider: "n3", Enabled: true, Worker: topology.WorkerIdle}, true},
		"a survivor is fenced off":       {"n2", topology.Subscription{Provider: "n1", Worker: topology.WorkerNone}, true},
		"a survivor reads on":            {"n2", topology.Subscription{Provider: "n1", Enabled: true, Worker: topology.WorkerNone}, false},
		"its worker has not ended":       {"n2", topology.Subscription{Provider: "n1", Worker: topology.WorkerBusy}, false},
		"its provider is unknown":        {"n2", topology.Subscription{Enabled: true, Worker: topology.WorkerIdle}, false},
		"the node reads on":              {"n1", topology.Subscription{Provider: "n3", Enabled: true, Worker: topology.WorkerIdle}, false},
	} {
		r := records{node: "n1", seen: topology.Observation{Nodes: []topology.NodeState{{Name: c.node, Subscriptions: []topology.Subscription{c.sub}}}}}
		if got := r.separate(); got != c.want {
			t.Errorf("%s: separate is %v", name, got)
		}
	}
}
