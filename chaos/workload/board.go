package workload

import (
	"math/rand/v2"
	"slices"
	"sort"
	"sync"
	"time"

	"healer/chaos/history"
)

// board tracks for each row of the table item who wrote it last, and so which node may
// write it next. PostgreSQL's replication does not resolve two concurrent writes. So
// another node may write a row only in two cases: if every node has its last write; or if
// its writer is lost, all others are fenced off from it, and one of them has the write.
// In the second case the write is in a gap that a recovery has to apply, and the row's
// new write is later and has to win.
type board struct {
	nodes []string
	rows  int

	mu sync.Mutex
	// all are in the order in which they were created, so that random choices can be
	// repeated.
	all  []*item
	next map[string]int64
	last map[string]history.Sample
	// held: no row is given out, because the table is being migrated.
	held  bool
	names naming
}

// item is a row, or a key of a deleted one.
type item struct {
	key  int64
	live bool
	// The last write was made by the client at the node, with its sequence number.
	node, client string
	sequence     int64
	// busy: a transaction is using it.
	busy bool
	// retired: nobody writes it any more.
	retired bool
	// doubtful: it is unknown whether that write happened; if not, the row is as before.
	doubtful bool
	before   *item
}

// claim is a row that a transaction has reserved.
type claim struct {
	item *item
	// op is the change to make.
	op history.OperationKind
	// over is the lost node whose write it replaces.
	over string
	// last: the row is not written again, so that the result of this write remains
	// visible until the end; others are soon overwritten.
	last bool
}

// fresh is how old a sample may be to show that a node is fenced off.
const fresh = time.Second

func newBoard(nodes []string, rows int) *board {
	b := &board{nodes: nodes, rows: rows, next: map[string]int64{}, last: map[string]history.Sample{}, names: naming{"item", "v"}}
	for i, n := range nodes {
		b.next[n] = int64(i+1) * 1_000_000_000
	}
	return b
}

// observe records a sample of a server.
func (b *board) observe(s history.Sample) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.last[s.Node] = s
	for _, it := range b.all {
		// The server has no later transaction of the client, so it has the one in doubt.
		if it.doubtful && s.Seen[it.client] == it.sequence {
			it.doubtful, it.before = false, nil
		}
	}
}

// everywhere reports whether all nodes have the row's last write.
func (b *board) everywhere(it *item) bool {
	return !slices.ContainsFunc(b.nodes, func(n string) bool { return b.last[n].Seen[it.client] < it.sequence })
}

// anywhere reports whether a node other than its writer has the row's last write.
func (b *board) anywhere(it *item) bool {
	return slices.ContainsFunc(b.nodes, func(n string) bool { return n != it.node && b.last[n].Seen[it.client] >= it.sequence })
}

// fenced returns the one node from which all others were recently fenced off; empty if
// there is none.
func (b *board) fenced(now time.Duration) string {
	for _, f := range b.nodes {
		if !slices.ContainsFunc(b.nodes, func(n string) bool {
			s, ok := b.last[n]
			return n != f && (!ok || now-s.At > fresh || !slices.Contains(s.Fences, f))
		}) {
			return f
		}
	}
	return ""
}

// mayWrite reports whether the node may write the row.
func (b *board) mayWrite(node string, it *item) bool {
	return !it.retired && b.free(node, it)
}

// free reports whether a write of the node would meet no other one.
func (b *board) free(node string, it *item) bool {
	return !it.busy && !it.doubtful && (it.node == node || b.everywhere(it))
}

// create adds a key that no row has had.
func (b *board) create(node string) *item {
	it := &item{key: b.next[node], node: node}
	b.next[node]++
	b.all = append(b.all, it)
	return it
}

// take reserves up to n rows that a node may write now, or new ones.
func (b *board) take(node string, n int, dice *rand.Rand) []claim {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held {
		return nil
	}
	var may []*item
	live := 0
	for _, it := range b.all {
		if it.live && !it.retired {
			live++
		}
		if b.mayWrite(node, it) {
			may = append(may, it)
		}
	}
	dice.Shuffle(len(may), func(i, j int) { may[i], may[j] = may[j], may[i] })
	var out []claim
	for range n {
		fresh := dice.IntN(b.rows) >= live
		if !fresh && len(may) > 0 {
			it := may[0]
			may = may[1:]
			out = append(out, claim{item: it, op: choose(it, dice)})
		} else if fresh {
			out = append(out, claim{item: b.create(node), op: history.Insert})
		}
	}
	for _, c := range out {
		c.item.busy = true
	}
	// Always in the same order, so that two clients do not wait for each other.
	sort.SliceStable(out, func(i, j int) bool { return out[i].item.key < out[j].item.key })
	return out
}

func choose(it *item, dice *rand.Rand) history.OperationKind {
	switch {
	case !it.live:
		return history.Insert
	case dice.IntN(5) == 0:
		return history.Delete
	default:
		return history.Update
	}
}

// collide reserves a row in which the node may replace a write of the lost node. Rows
// that the lost node has deleted are left alone: that node would skip the change when it
// is back.
func (b *board) collide(node string, now time.Duration, dice *rand.Rand) []claim {
	b.mu.Lock()
	defer b.mu.Unlock()
	lost := b.fenced(now)
	if b.held || lost == "" || lost == node {
		return nil
	}
	var may []*item
	for _, it := range b.all {
		if it.node == lost && it.live && !it.busy && !it.doubtful && !it.retired && b.anywhere(it) && !b.everywhere(it) {
			may = append(may, it)
		}
	}
	if len(may) == 0 {
		return nil
	}
	it := may[dice.IntN(len(may))]
	it.busy = true
	return []claim{{item: it, op: choose(it, dice), over: lost}}
}

// give releases the rows after the transaction's end. written are those that it changed.
func (b *board) give(t *history.Transaction, claims []claim, written map[int64]bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, c := range claims {
		c.item.busy = false
		if t.Outcome == history.Failed || !written[c.item.key] {
			continue
		}
		if t.Outcome == history.Unknown {
			was := *c.item
			c.item.doubtful, c.item.before = true, &was
		}
		c.item.node, c.item.client, c.item.sequence = t.Node, history.ClientID(t.Node, t.Client), t.Sequence
		c.item.live, c.item.retired = c.op != history.Delete, c.last
	}
}

// settle records whether a transaction that was in doubt has happened.
func (b *board) settle(client string, sequence int64, happened bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, it := range b.all {
		if !it.doubtful || it.client != client || it.sequence != sequence {
			continue
		}
		if happened {
			it.doubtful, it.before = false, nil
		} else {
			*it = *it.before
		}
	}
}
