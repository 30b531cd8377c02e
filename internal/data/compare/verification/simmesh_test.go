package verification

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"healer/topology"
)

// simMesh is a mesh whose servers are maps in memory. As in PostgreSQL a node sends its own transactions to
// the others, each of which applies them in their order, one stream after another in any order, and overwrites
// what it has: so a conflict leaves different rows.
type simMesh struct {
	mu    sync.Mutex
	rnd   *rand.Rand
	nodes []*simNode
	// commits are all transactions by their commit time, which no two share.
	commits map[time.Time]*simTx
	last    time.Time
	// receives has, by table, the nodes that receive it from the others, each with where their logs were
	// when it copied the table.
	receives map[topology.TableName]map[string]map[*simNode]int
}

type simNode struct {
	name    string
	up      bool
	crashes int
	log     []*simTx
	// rows are those that exist, touched the last transaction that has changed or removed each.
	rows    map[simRow]simVersion
	touched map[simRow]*simTx
	// columns is how many columns each table has besides the key: 1 or 2.
	columns map[topology.TableName]int
	// streams are those from the others.
	streams map[string]*simStream
	// unflushed is what a crash undoes.
	unflushed []simUndo
	// gone is the position before which the log is not kept for the verifier.
	gone int
}

type simStream struct {
	from    *simNode
	applied int
	lag     time.Duration
	stalled time.Time
}

type simRow struct {
	table topology.TableName
	key   string
}

// simVersion is a row; extra is its second column.
type simVersion struct {
	value, extra string
	by           *simTx
}

// simTx is a transaction. One that is silent was written under an origin of nobody: it is not sent.
type simTx struct {
	at      time.Time
	home    *simNode
	end     int
	silent  bool
	changes []simChange
}

type simChange struct {
	kind simKind
	simRow
	value, extra string
	// moved is the key that an UPDATE gives the row.
	moved string
	// columns is how many the writer's table had.
	columns int
}

type simKind int

const (
	simInsert simKind = iota
	simUpdate
	simDelete
	simTruncate
)

type simUndo struct {
	row     simRow
	had     *simVersion
	touched *simTx
	// of is set for the first change of a transaction that was applied.
	of *simStream
}

var errDown = errors.New("connection refused")

func newSimMesh(seed uint64, names ...string) *simMesh {
	m := &simMesh{
		rnd: rand.New(rand.NewPCG(seed, 1)), commits: map[time.Time]*simTx{}, receives: map[topology.TableName]map[string]map[*simNode]int{},
	}
	for _, name := range names {
		m.nodes = append(m.nodes, &simNode{
			name: name, up: true, rows: map[simRow]simVersion{}, touched: map[simRow]*simTx{},
			columns: map[topology.TableName]int{}, streams: map[string]*simStream{},
		})
	}
	for _, to := range m.nodes {
		for _, from := range m.nodes {
			if from != to {
				to.streams[from.name] = &simStream{from: from}
			}
		}
	}
	return m
}

func (m *simMesh) node(name string) *simNode {
	return m.nodes[slices.IndexFunc(m.nodes, func(n *simNode) bool { return n.name == name })]
}

// commit writes on a node. A commit of its own flushes all that it has applied before.
func (m *simMesh) commit(n *simNode, silent bool, changes ...simChange) {
	at := time.Now()
	if !at.After(m.last) {
		at = m.last.Add(time.Microsecond)
	}
	m.last = at
	tx := &simTx{at: at, home: n, silent: silent, changes: changes, end: len(n.log) + 1}
	m.commits[at] = tx
	for i := range changes {
		changes[i].columns = n.columns[changes[i].table]
		if changes[i].columns < 2 {
			changes[i].extra = ""
		}
		n.apply(tx, changes[i], nil)
	}
	n.log = append(n.log, tx)
	n.unflushed = nil
}

// apply makes one change, as far as the rows are there that it needs.
func (n *simNode) apply(tx *simTx, c simChange, of *simStream) {
	rows := []simRow{c.simRow}
	if _, has := n.rows[c.simRow]; has && c.moved != "" {
		to := c
		to.key, to.moved, to.kind = c.moved, "", simInsert
		n.apply(tx, to, of)
		c.kind = simDelete
	}
	if c.kind == simTruncate {
		rows = nil
		for r := range n.rows {
			if r.table == c.table {
				rows = append(rows, r)
			}
		}
	}
	for _, r := range rows {
		old, has := n.rows[r]
		undo := simUndo{row: r, touched: n.touched[r], of: of}
		if has {
			undo.had = &old
		}
		switch {
		case c.kind == simUpdate && !has:
			continue // PostgreSQL skips it
		case c.kind == simInsert || c.kind == simUpdate:
			now := simVersion{value: c.value, extra: c.extra, by: tx}
			if c.columns < 2 && c.kind == simUpdate {
				now.extra = old.extra // it is not sent
			}
			n.rows[r] = now
		default:
			delete(n.rows, r)
		}
		n.unflushed = append(n.unflushed, undo)
		n.touched[r] = tx
	}
}

// replicate has every node apply what has reached it.
func (m *simMesh) replicate() {
	now := time.Now()
	for _, to := range m.nodes {
		names := slices.Sorted(maps.Keys(to.streams))
		m.rnd.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		for _, name := range names {
			s := to.streams[name]
			for to.up && s.from.up && s.applied < len(s.from.log) && !now.Before(s.stalled) {
				tx := s.from.log[s.applied]
				if tx.home == s.from && !tx.silent {
					if tx.at.Add(s.lag).After(now) || slices.ContainsFunc(tx.changes, func(c simChange) bool { return c.columns > to.columns[c.table] }) {
						break // it is on its way, or the worker fails for want of a column
					}
					for _, c := range tx.changes {
						if from, yes := m.receives[c.table][to.name]; yes && tx.end > from[s.from] {
							to.apply(tx, c, s)
						}
					}
					to.log = append(to.log, tx)
				}
				s.applied++
			}
		}
		if m.rnd.IntN(4) == 0 {
			to.unflushed = nil
		}
	}
}

// drop removes a table from a node. Nobody writes it any more.
func (m *simMesh) drop(table topology.TableName, n *simNode) {
	maps.DeleteFunc(n.rows, func(r simRow, _ simVersion) bool { return r.table == table })
	delete(m.receives[table], n.name)
	delete(n.columns, table)
	if len(m.receives[table]) == 0 {
		delete(m.receives, table)
	}
}

// receive has a node receive a table from now on, of which it copies the rows that it lacks.
func (m *simMesh) receive(table topology.TableName, to *simNode) {
	from := map[*simNode]int{}
	for _, n := range m.nodes {
		from[n] = len(n.log)
		for r, v := range n.rows {
			if _, has := to.rows[r]; r.table == table && n != to && !has && v.by.home == n {
				to.rows[r], to.touched[r] = v, v.by
			}
		}
	}
	m.receives[table][to.name] = from
}

// crash ends a server. What it had applied and not flushed is lost, and sent again.
func (n *simNode) crash() {
	n.up = false
	n.crashes++
	back := map[*simStream]*simTx{}
	for _, u := range slices.Backward(n.unflushed) {
		back[u.of] = n.touched[u.row]
		if u.had == nil {
			delete(n.rows, u.row)
		} else {
			n.rows[u.row] = *u.had
		}
		n.touched[u.row] = u.touched
	}
	for s, first := range back {
		if first != nil && first.home == s.from {
			s.applied = min(s.applied, first.end-1)
		}
	}
	n.unflushed = nil
}

// has reports whether a node has received a transaction, or never will.
func (n *simNode) has(tx *simTx) bool {
	return tx == nil || tx.silent || tx.home == n || n.streams[tx.home.name].applied >= tx.end
}

// differing are the rows that are not the same on all nodes, with what tells one state from another.
func (m *simMesh) differing() map[simRow]string {
	out := map[simRow]string{}
	for _, n := range m.nodes {
		for r, mine := range n.rows {
			if slices.ContainsFunc(m.nodes, func(o *simNode) bool {
				v, has := o.rows[r]
				return !has || v.value != mine.value || v.extra != mine.extra
			}) {
				out[r] = ""
			}
		}
	}
	for r := range out {
		for _, n := range m.nodes {
			out[r] += n.rows[r].value + "|" + n.rows[r].extra + " "
		}
	}
	return out
}
