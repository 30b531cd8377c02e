package verification

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/postgres/engine"
	"healer/topology"
)

// simStore shows a simMesh to a Verifier and a Whole, as the engine and the servers do.
type simStore struct {
	*simMesh
	// limit is how many written rows are kept.
	limit int
	// lacked has, for each row that a node lacked when it was last read, the transaction that had removed it.
	lacked map[simCopy]*simTx
}

// simCopy is a row on a node.
type simCopy struct {
	node string
	simRow
}

const simSlot = "slot"

func (s simStore) Subscribed(_ context.Context, node, _ string) (out []engine.Replica, copying []topology.TableName, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.node(node).up {
		return nil, nil, errDown
	}
	for table, by := range s.receives {
		if _, yes := by[node]; yes {
			out = append(out, engine.Replica{TableName: table})
		}
	}
	return out, nil, nil
}

func (simStore) Conflicts(context.Context, ...string) (string, error) { return "", nil }

func (simStore) Storages(context.Context, string) (map[string]engine.Storage, error) { return nil, nil }

func (s simStore) ObserveAll(context.Context, ...string) topology.Observation {
	obs, _ := s.observe()
	return obs
}

func (s simStore) Sending(context.Context, string) ([]string, error) { return []string{"mesh"}, nil }

func (s simStore) Written(context.Context, string, []string) (engine.Format, error) { return nil, nil }

func (s simStore) FlushedLSN(_ context.Context, node string) (topology.LSN, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.node(node)
	if !n.up {
		return 0, errDown
	}
	return topology.LSN(len(n.log)), nil
}

// Barrier waits until the nodes have applied what the others had committed.
func (s simStore) Barrier(ctx context.Context, pairs []engine.Pair) error {
	ends := map[string]int{}
	s.mu.Lock()
	for _, n := range s.nodes {
		ends[n.name] = len(n.log)
	}
	s.mu.Unlock()
	passed := func() (bool, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, p := range pairs {
			if to := s.node(p.To); !to.up || !s.node(p.From).up {
				return false, errDown
			} else if to.streams[p.From].applied < ends[p.From] {
				return false, nil
			}
		}
		return true, nil
	}
	for {
		if done, err := passed(); done || err != nil {
			return err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// observe is the mesh as an agent sees it.
func (s simStore) observe() (obs topology.Observation, obstacle string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.nodes {
		state := topology.NodeState{Name: n.name, Reachable: n.up, Identity: topology.Identity{SystemID: 1, Timeline: 1}, Slots: []topology.Slot{{Name: simSlot}}}
		for _, from := range slices.Sorted(maps.Keys(n.streams)) {
			state.Subscriptions = append(state.Subscriptions, topology.Subscription{Provider: from, Origin: from, Enabled: true})
		}
		obs.Nodes = append(obs.Nodes, state)
		if !n.up {
			obstacle = "not all nodes can be read"
		}
	}
	return obs, obstacle
}

// simWrites reads the log of one node.
type simWrites struct {
	*bykey.Pending
	store   simStore
	node    *simNode
	crashes int
	read    int
}

func (s simStore) follow(_ context.Context, n topology.NodeState, from topology.LSN, _ wal.StreamOptions, _ func(bykey.Logged)) (writes, topology.LSN, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	node := s.node(n.Name)
	if !node.up {
		return nil, 0, errDown
	}
	begins := max(int(from), node.gone)
	if from == 0 {
		begins = len(node.log)
	}
	return &simWrites{Pending: bykey.NewPending(s.limit), store: s, node: node, crashes: node.crashes, read: begins}, topology.LSN(begins), nil
}

func (w *simWrites) Err() error {
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	if w.node.crashes != w.crashes {
		return errDown
	}
	return nil
}

func (w *simWrites) Close(context.Context) error { return nil }

func (w *simWrites) Await(context.Context, topology.LSN) error {
	if err := w.Err(); err != nil {
		return err
	}
	w.store.mu.Lock()
	defer w.store.mu.Unlock()
	for ; w.read < len(w.node.log); w.read++ {
		tx := w.node.log[w.read]
		if tx.home != w.node {
			continue
		}
		for _, c := range tx.changes {
			if c.kind == simTruncate {
				w.Unknown(c.table, "it was truncated")
				continue
			}
			for _, key := range []string{c.key, c.moved} {
				if key != "" {
					w.Note(c.table, []string{"id"}, keyset.Key{key}, bykey.Wrote{Updated: c.kind == simUpdate, Unsent: tx.silent})
				}
			}
		}
	}
	return nil
}

// simSessions read rows, each until its server crashes.
type simSessions struct {
	simStore
	crashes map[string]int
}

func (s simStore) join(_ context.Context, g *mesh.Group, _ func(context.Context) error) (sessions, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := simSessions{simStore: s, crashes: map[string]int{}}
	for _, n := range g.Nodes {
		node := s.node(n.Name)
		if !node.up {
			return nil, errDown
		}
		out.crashes[n.Name] = node.crashes
	}
	return out, nil
}

func (s simStore) rejoin(ctx context.Context, g *mesh.Group, _ sessions) (sessions, error) {
	return s.join(ctx, g, nil)
}

func (simSessions) restore(context.Context, rowsync.Spec, bykey.Overwritten) ([]bykey.Divergence, error) {
	return nil, nil
}

func (simSessions) opened() *mesh.Group { return nil }

func (s simSessions) close() {}

func (s simSessions) broken() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.nodes, func(n *simNode) bool { return n.crashes != s.crashes[n.name] })
}

func (s simSessions) compare(ctx context.Context, specs specs, sets []bykey.RowSet, barrier mesh.Barrier, _ bool) (out [][]bykey.Divergence, err error) {
	for _, set := range sets {
		found, err := s.compareSet(ctx, specs[set.Table].Nodes, set, barrier, bykey.Policy{Strict: true, Rounds: rounds})
		if err != nil {
			return nil, err
		}
		out = append(out, found)
	}
	return out, nil
}

func (s simSessions) compareSet(ctx context.Context, on []string, set bykey.RowSet, barrier bykey.Barrier, policy bykey.Policy) ([]bykey.Divergence, error) {
	s.mu.Lock()
	columns := 2
	for _, name := range on {
		columns = min(columns, s.node(name).columns[set.Table])
	}
	s.mu.Unlock()
	if columns == 0 {
		return nil, topology.Faultf(topology.Permanent, "table_missing", "table %s cannot be compared", set.Table)
	}
	read := map[string]bykey.ReadVersions{}
	for i, name := range on {
		read[name] = func(_ context.Context, keys []keyset.Key) ([]bykey.RowVersion, error) {
			<-time.After(time.Duration(1+(i+len(keys))%3*70) * time.Millisecond) // the nodes are not read at one time
			return s.versions(name, set.Table, columns, keys)
		}
	}
	return bykey.CompareVersions(ctx, read, set, barrier, policy)
}

func (s simSessions) versions(node string, table topology.TableName, columns int, keys []keyset.Key) ([]bykey.RowVersion, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.node(node)
	if n.crashes != s.crashes[node] {
		return nil, errDown
	}
	out := make([]bykey.RowVersion, len(keys))
	for i, k := range keys {
		out[i].Node = node
		row := simRow{table, k[0]}
		if v, has := n.rows[row]; has {
			out[i] = bykey.RowVersion{Node: node, Present: true, Digest: v.value, At: v.by.at, Author: v.by.home.name}
			if columns == 2 {
				out[i].Digest += "|" + v.extra
			}
		} else {
			s.lacked[simCopy{node, row}] = n.touched[row]
		}
	}
	return out, nil
}

func (s simStore) whole(ctx context.Context, g *mesh.Group, table rowsync.Spec, opts rowsync.Options) (rowsync.Report, error) {
	on, err := s.join(ctx, g, nil)
	if err != nil {
		return rowsync.Report{}, err
	}
	if len(table.Omits) > 0 { // as with Purposeful
		return rowsync.Report{Tables: []rowsync.Table{{Table: table.Name.String()}}}, nil
	}
	if err := opts.Barrier(ctx); err != nil {
		return rowsync.Report{}, err
	}
	all := map[string]bool{}
	s.mu.Lock()
	for _, n := range s.nodes {
		for r := range n.rows {
			if r.table == table.Name {
				all[r.key] = true
			}
		}
	}
	s.mu.Unlock()
	t := rowsync.Table{Table: table.Name.String(), Key: []string{"id"}}
	report := rowsync.Report{Rows: int64(len(all))}
	for keys := range slices.Chunk(slices.SortedFunc(maps.Keys(all), strings.Compare), 2000) {
		set := bykey.RowSet{Table: table.Name, KeyColumns: t.Key}
		for _, k := range keys {
			set.Keys = append(set.Keys, keyset.Key{k})
		}
		sessions, ok := on.(simSessions)
		if !ok {
			return report, fmt.Errorf("sessions of type %T", on)
		}
		found, err := sessions.compareSet(ctx, table.Nodes, set, opts.Barrier, bykey.Policy{})
		if err != nil {
			return report, fmt.Errorf("table %s: %w", table.Name, err)
		}
		for _, d := range found {
			t.Listed++
			if d.State == bykey.RowUnsettled {
				t.Unsettled++
			} else {
				t.Differing++
			}
			row := rowsync.Difference{Table: t.Table, Key: d.Key, State: string(d.State)}
			for _, v := range d.Versions {
				version := rowsync.Version{Node: v.Node, Digest: v.Digest, Author: v.Author}
				if v.Present {
					version.Copies, version.At = 1, &v.At
				}
				row.Versions = append(row.Versions, version)
			}
			report.Differences = append(report.Differences, row)
		}
	}
	report.Tables = []rowsync.Table{t}
	return report, nil
}
