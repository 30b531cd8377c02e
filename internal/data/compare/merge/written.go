package merge

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/postgres/engine"
	"healer/topology"
)

// written follows the nodes' WAL to collect the rows written on any node since the first comparison started. Any row that
// differs after that comparison is among them, so no table has to be read again.
type written struct {
	logs map[string]*bykey.Writes
	// partly holds the tables of which some node's decoded WAL does not show every change.
	partly map[topology.TableName]bool
}

// mostWritten limits the rows kept in memory for one node. A table that exceeds it is read in full again.
const mostWritten = 500_000

// slotPatience is how long the creation of a slot waits for running transactions before Healer checks whether they are
// prepared transactions.
const slotPatience = 10 * time.Second

// tryToFollow starts to follow the nodes' WAL, and continues without it if that fails. It returns an error only if prepared
// transactions block the creation of slots, because they would block the subscriptions' slots too. A promoted standby may have
// prepared transactions that were finished only on the old primary.
func (m *Reconciliation) tryToFollow(ctx context.Context) (err error) {
	for _, limit := range []time.Duration{slotPatience, m.CatchUp} {
		limited, cancel := context.WithTimeout(ctx, limit)
		m.written, err = m.follow(limited)
		late := limited.Err() != nil
		cancel()
		if err == nil || !late {
			break
		}
		if err := m.nothingPrepared(ctx); err != nil {
			return err
		}
	}
	if err != nil {
		m.note("the WAL cannot be followed, so every pass reads all tables: %v", err)
	}
	return nil
}

func (m *Reconciliation) nothingPrepared(ctx context.Context) error {
	for _, n := range m.seen.Names() {
		var gids []string
		if err := m.Servers[n].JSON(ctx, &gids, `SELECT to_jsonb(ARRAY(SELECT gid FROM pg_prepared_xacts WHERE prepared < now() - interval '5 s' ORDER BY prepared))`); err != nil {
			return err
		}
		if len(gids) > 0 {
			return codes.New("prepared_open").On(n).
				Remedy("end them with COMMIT PREPARED or ROLLBACK PREPARED (see pg_prepared_xacts), "+
					"and run the command again").
				Errorf("cannot create a replication slot while %d prepared transactions are open; the oldest is %q",
					len(gids), gids[0])
		}
	}
	return nil
}

// follow starts to read the nodes' WAL.
func (m *Reconciliation) follow(ctx context.Context) (*written, error) {
	w := &written{logs: map[string]*bykey.Writes{}, partly: map[topology.TableName]bool{}}
	var mu sync.Mutex
	err := parallel.Each(m.seen.Names(), func(_ int, node string) error {
		publications, decoded, err := m.Engine.Decoded(ctx, node, m.Sends[node])
		if err != nil {
			return err
		}
		log, err := m.followOne(ctx, node, publications)
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		w.logs[node] = log
		w.notePartly(node, m.Tables, decoded)
		return nil
	})
	if err != nil {
		w.close(ctx)
		return nil, err
	}
	return w, nil
}

// notePartly records the tables of which a node's decoded WAL does not show every change.
func (w *written) notePartly(node string, specs []rowsync.Spec, decoded []engine.Replica) {
	complete := map[topology.TableName]bool{}
	for _, t := range slices.Backward(decoded) {
		complete[t.TableName] = t.Filter == "" && len(t.Omits) == 0
	}
	for _, s := range specs {
		if len(s.Filters) > 0 || slices.Contains(s.Nodes, node) && !complete[s.Name] {
			w.partly[s.Name] = true
		}
	}
}

func (m *Reconciliation) followOne(ctx context.Context, node string, publications []string) (*bykey.Writes, error) {
	sql, err := m.Servers[node].Session(ctx)
	if err != nil {
		return nil, err
	}
	// Include the changes that a node applies from others, because a trigger may have written further rows.
	w, _, err := bykey.OpenWrites(ctx, m.Servers[node].Replication, sql, 0, wal.StreamOptions{Node: node, Publications: publications}, mostWritten, nil)
	if err != nil {
		return nil, errors.Join(err, sql.Close(context.WithoutCancel(ctx)))
	}
	return w, nil
}

// sinceThen returns the tables and rows that were written since the last comparison.
func (m *Reconciliation) sinceThen(ctx context.Context) []rowsync.Spec {
	if m.written == nil {
		return m.Tables
	}
	limited, cancel := context.WithTimeout(ctx, m.CatchUp)
	defer cancel()
	specs, err := m.written.take(limited, m.Engine, m.Tables)
	if err != nil {
		m.note("%s: the WAL could not be read, so all tables are read again: %v", m.Node, err)
		m.unfollow(ctx)
		return m.Tables
	}
	return specs
}

// unfollow stops reading the nodes' WAL.
func (m *Reconciliation) unfollow(ctx context.Context) {
	if m.written != nil {
		m.written.close(ctx)
		m.written = nil
	}
}

// close stops reading.
func (w *written) close(ctx context.Context) {
	for _, log := range w.logs {
		_ = log.Close(context.WithoutCancel(ctx)) // nothing is left but to end the sessions
	}
	w.logs = nil
}

// take returns what was written on any node since the last call: rows by key, and whole tables where the keys are unknown.
// After an error, nothing is known.
func (w *written) take(ctx context.Context, e *engine.Engine, specs []rowsync.Spec) ([]rowsync.Spec, error) {
	var rows rowsByTable
	whole := maps.Clone(w.partly)
	for _, node := range slices.Sorted(maps.Keys(w.logs)) {
		log := w.logs[node]
		end, err := e.Flush(ctx, node)
		if err != nil {
			return nil, err
		}
		if err := log.Await(ctx, end); err != nil {
			return nil, err
		}
		log.Cut()
		for {
			set := log.Take(math.MaxInt, func(topology.TableName) bool { return false })
			if len(set.Keys) == 0 {
				break
			}
			rows.add(set.Table, set.KeyColumns, set.Keys)
		}
		for table := range log.Whole() {
			whole[table] = true
		}
		for _, table := range log.Keyless() {
			whole[table] = true
		}
	}
	return rows.choose(specs, whole), nil
}
