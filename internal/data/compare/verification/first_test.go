package verification

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/wal"
	"healer/internal/mesh"
	"healer/internal/sql/keyset"
	"healer/postgres/engine"
	"healer/topology"
)

// oneRow is a mesh with a row that is always equal. Its changes in n1's log are spelled as for logOfN1.
type oneRow struct {
	simStore
	t *testing.T
	// arriving reach the log at the next barrier.
	log, arriving []string
	// answer is what becomes of a restore, restores has the time of the write of each.
	answer   bykey.Divergence
	restores []int64
	file     []byte
}

func newOneRow(t *testing.T) *oneRow {
	return &oneRow{simStore: newSim(t, 1).simStore, t: t, answer: bykey.Divergence{State: bykey.RowRepaired}, file: []byte("{}")}
}

// start returns the verifier of a new process.
func (m *oneRow) start() *Verifier {
	o := Options{
		Node: "n1", Slot: simSlot, Repair: true, Restore: true, Log: slog.New(slog.DiscardHandler),
		Mesh:   Mesh{Engine: m, instead: m, Last: m.observe},
		Ledger: NewLedger(nil, func(Difference) {}, func(Difference) {}), Owe: func(topology.TableName, string) {},
		Save: func(s Saved) { m.file, _ = json.Marshal(s) },
	}
	if err := json.Unmarshal(m.file, &o.Saved); err != nil {
		m.t.Fatal(err)
	}
	return New(o)
}

func (m *oneRow) rounds(v *Verifier, n int) {
	m.t.Helper()
	for range n {
		if _, err := v.round(m.t.Context()); err != nil {
			m.t.Fatal(err)
		}
	}
}

func (m *oneRow) FlushedLSN(context.Context, string) (topology.LSN, error) {
	return topology.LSN(len(m.log)), nil
}

func (m *oneRow) Barrier(context.Context, []engine.Pair) error {
	m.log, m.arriving = append(m.log, m.arriving...), nil
	return nil
}

func (m *oneRow) follow(_ context.Context, _ topology.NodeState, from topology.LSN, _ wal.StreamOptions, seen func(bykey.Logged)) (writes, topology.LSN, error) {
	if from == 0 {
		from = topology.LSN(len(m.log))
	}
	return &oneRowLog{Pending: bykey.NewPending(10), of: m, read: from, seen: seen}, from, nil
}

func (m *oneRow) rejoin(context.Context, *mesh.Group, sessions) (sessions, error) {
	return oneRowSessions{of: m}, nil
}

type oneRowLog struct {
	*bykey.Pending
	of   *oneRow
	read topology.LSN
	seen func(bykey.Logged)
}

func (*oneRowLog) Err() error                  { return nil }
func (*oneRowLog) Close(context.Context) error { return nil }

func (w *oneRowLog) Await(_ context.Context, until topology.LSN) error {
	for ; w.read < until; w.read++ {
		l := logged("account", "a", w.of.log[w.read])
		w.seen(l)
		if l.Tx.Origin == "" {
			w.Note(l.Table, l.KeyColumns, keyset.Key{"a"}, bykey.Wrote{})
		}
	}
	return nil
}

type oneRowSessions struct {
	simSessions
	of *oneRow
}

func (oneRowSessions) compare(_ context.Context, _ specs, sets []bykey.RowSet, _ mesh.Barrier, _ bool) ([][]bykey.Divergence, error) {
	return make([][]bykey.Divergence, len(sets)), nil
}

func (s oneRowSessions) restore(_ context.Context, _ rowsync.Spec, rows bykey.Overwritten) ([]bykey.Divergence, error) {
	d := s.of.answer
	d.Key = rows.Keys[0]
	s.of.restores = append(s.of.restores, rows.At[d.Key.ID()])
	return []bykey.Divergence{d}, nil
}

// Whenever the agent restarts, the write is put back, and nothing is owed or read again afterwards.
func TestARestartForgetsNoOverwrittenWrite(t *testing.T) {
	t.Parallel()
	for before := range 6 {
		synctest.Test(t, func(t *testing.T) {
			m := newOneRow(t)
			m.log, m.answer.State = []string{"i2@1"}, bykey.RowUnsettled
			v := m.start()
			m.rounds(v, 1)
			m.log, m.arriving = append(m.log, "u1@9"), []string{"u2@7", "u3@6"}
			m.rounds(v, before)

			m.log, m.answer.State, m.restores = append(m.log, m.arriving...), bykey.RowRepaired, nil
			m.log, m.arriving = append(m.log, "r2@7"), nil
			v = m.start()
			m.rounds(v, 2)
			if len(m.restores) != 1 || m.restores[0] != 9 {
				t.Errorf("a restart after %d rounds: the writes at %v are put back, want that at 9", before, m.restores)
			}
			v = m.start()
			if v.contests.waiting() != 0 || v.Place() != topology.LSN(len(m.log)) {
				t.Errorf("a restart after %d rounds: in the end %s is saved", before, m.file)
			}
		})
	}
}

func TestAnUnreadableHistoryIsNotAwaitedForEver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newOneRow(t)
		m.answer = bykey.Divergence{State: bykey.RowUnsettled, Problem: errors.New("all replication slots are in use")}
		v := m.start()
		m.rounds(v, 1)
		m.log = append(m.log, "u1@9", "u2@7")
		m.rounds(v, 2*mostUnread)
		if len(m.restores) != mostUnread {
			t.Errorf("%d attempts, want %d", len(m.restores), mostUnread)
		}
	})
}

func TestSavedContestsAreBounded(t *testing.T) {
	t.Parallel()
	c := newContests("n1")
	for i := range mostOwed {
		logOfN1(c, "crossed", strconv.Itoa(i), "u3@2 u2@1")
		logOfN1(c, "overwritten", strconv.Itoa(i), "u1@2 u2@1")
	}
	owed := c.owed()
	if len(owed) != mostOwed || slices.ContainsFunc(owed, func(o OwedRow) bool { return o.Overwritten != 2 }) {
		t.Errorf("%d rows are saved, want the %d overwritten ones", len(owed), mostOwed)
	}
}
