package merge

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/evidence"
	"healer/internal/data/compare/rowsync"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/postgres/engine"
	"healer/topology"
)

// The number of transaction IDs whose commit timestamps are read at first, and at most.
const fewestIDs, mostIDs = 1 << 15, 1 << 21

// readLedger finds out which transactions each side has. It reads further and further back until it finds where they diverged.
func (m *Reconciliation) readLedger(ctx context.Context) error {
	r := records{node: m.Node, seen: m.seen, read: m.since.UnixMicro(), commits: map[string]engine.Commits{}}
	trail, err := m.Engine.Trail(ctx, m.Node)
	if err != nil {
		return err
	}
	r.history = trail.Marked
	r.equal, err = m.Engine.EqualSince(ctx, r.self())
	if err != nil {
		return err
	}
	for ids, more := int64(fewestIDs), true; more && ids <= mostIDs; ids *= 8 {
		more = false
		for _, n := range m.seen.Nodes {
			r.commits[n.Name], err = m.Engine.Commits(ctx, n, ids)
			if err != nil {
				return err
			}
			more = more || !r.commits[n.Name].Exhausted
		}
		m.ledger = r.ledger()
		more = more && (m.ledger.lacks == 0 || m.ledger.wrote == 0)
	}
	if err := m.readAbsence(ctx, r.self()); err != nil {
		return err
	}
	if m.ledger.lacks < r.read {
		m.report.Lacks = known(moment(m.ledger.lacks))
	}
	if m.ledger.wrote < r.read {
		m.report.Wrote = known(moment(m.ledger.wrote))
	}
	return nil
}

// readTails reads each node's tail: its changes since the two histories diverged (the fork), from its retained WAL. A node whose
// WAL cannot be read has no entry.
func (m *Reconciliation) readTails(ctx context.Context) (map[string]evidence.Tail, error) {
	var mu sync.Mutex
	var g errgroup.Group
	tails := map[string]evidence.Tail{}
	for _, n := range m.nodes() {
		side, l := m.sideOf(n.Name), m.ledger
		g.Go(func() error {
			// What the returned node has applied since the fork may have found no row there.
			tail, err := n.History.Tail(ctx, n.Name, n.Authors, false, func(author string, at time.Time) bool {
				return l.apart(side, author, at) || side == conflict.Survivors && at.UnixMicro() >= l.lacks
			})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				m.note("%v", err)
				return ctx.Err()
			}
			tails[n.Name] = tail
			return nil
		})
	}
	return tails, g.Wait()
}

// sinceFork returns the rows that may differ. For a table, these are the rows in the tails if the WAL of all its nodes goes
// back to the fork, and otherwise all rows.
func (m *Reconciliation) sinceFork(ctx context.Context) ([]rowsync.Spec, error) {
	tails, err := m.readTails(ctx)
	if err != nil {
		return nil, err
	}
	var rows rowsByTable
	whole, level := map[topology.TableName]bool{}, m.survivorsLevel()
	for _, s := range m.Tables {
		for _, n := range s.Nodes {
			t := tails[n].Tables[s.Name]
			named := m.reaches(n, tails[n], s.Name) && (t == nil || !t.Unnamed)
			if m.FullScan || !level || !named || !m.receives[s.Name] {
				whole[s.Name] = true
			}
			if !named && n != m.Node {
				m.insertsSinceFork.unknown[s.Name] = true
			}
			if t == nil || len(t.Changes) == 0 {
				continue
			}
			if n != m.Node && len(m.ledger.misdirected(t)) > 0 {
				m.misled[n] = true
			}
			rows.add(s.Name, t.KeyColumns, m.noteTail(n, s.Name, t))
		}
		if !whole[s.Name] {
			m.report.FromLogs++
		}
	}
	return rows.choose(m.Tables, whole), nil
}

// noteTail remembers which transactions have changed which rows, and returns their keys.
func (m *Reconciliation) noteTail(node string, table topology.TableName, t *evidence.TailTable) []keyset.Key {
	keys := make([]keyset.Key, len(t.Changes))
	for i, c := range t.Changes {
		keys[i] = c.Key
		side, id := m.sideOf(node), idOf(table, c.Key)
		apart := m.ledger.apart(side, c.Author, c.At)
		if apart {
			m.transactions.wrote(side, c.Author, c.At, id)
		}
		switch {
		case !c.Inserted || side == conflict.Returned:
		case apart:
			m.insertsSinceFork.missed[id] = true
		case c.Author == m.Node && !c.Unsent:
			m.insertsSinceFork.readOn[id] = true
		}
	}
	return keys
}

// reaches reports whether a node's WAL contains every change to a table that the other side lacks.
func (m *Reconciliation) reaches(node string, tail evidence.Tail, table topology.TableName) bool {
	if tail.Since == nil {
		return false
	}
	since, fork := tail.Since(table), m.ledger.lacks
	if node == m.Node {
		fork = m.ledger.wrote
	}
	return !since.IsZero() && since.UnixMicro() <= fork
}

// survivorsLevel reports whether all survivors have the same transactions from the node, and no full comparison with it is
// pending.
func (m *Reconciliation) survivorsLevel() bool {
	var progress []topology.LSN
	for _, name := range m.peers {
		n, _ := m.seen.Node(name)
		sub, reads := n.From(m.Node)
		if !reads || slices.ContainsFunc(n.OwedTo(m.Node), func(o topology.Owed) bool { return o.Rows == "" || o.Origin != m.Node }) {
			return false
		}
		progress = append(progress, sub.Progress)
	}
	return len(slices.Compact(progress)) == 1
}

// subscribed finds the tables that the node receives from all its providers. In any other table it may lack rows even though
// it has applied their transactions.
func (m *Reconciliation) subscribed(ctx context.Context) error {
	count, providers := map[topology.TableName]int{}, 0
	for _, p := range mesh.New(m.Engine, m.Servers).Group(m.seen).Links {
		if p.To != m.Node {
			continue
		}
		tables, err := m.Engine.Replicas(ctx, m.Node, p.From)
		if err != nil {
			return err
		}
		providers++
		for _, t := range tables {
			count[t.TableName]++
		}
	}
	m.receives = map[topology.TableName]bool{}
	for table, n := range count {
		m.receives[table] = n == providers
	}
	return nil
}
