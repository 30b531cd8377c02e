package verification

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/lab/localpg/pgtest"
	"healer/internal/mesh"
	"healer/topology"
)

// busyMesh is a mesh whose first node is compared.
type busyMesh struct {
	*sim
	verifier *Verifier
	whole    *Whole
	ledger   *Ledger
}

// slowScans is a store in which it takes that long to read a whole table, after its barrier.
type slowScans struct {
	simStore
	scan time.Duration
}

func (s slowScans) whole(ctx context.Context, g *mesh.Group, table rowsync.Spec, opts rowsync.Options) (rowsync.Report, error) {
	report, err := s.simStore.whole(ctx, g, table, opts)
	<-time.After(s.scan)
	return report, err
}

// runBusy compares, with room for so many rows, until the test ends.
func runBusy(t *testing.T, rate, room int, scan time.Duration) busyMesh {
	m := busyMesh{sim: newSim(t, 1), ledger: NewLedger(nil, func(Difference) {}, func(Difference) {})}
	m.limit, m.lacked = room, map[simCopy]*simTx{}
	store, log := slowScans{m.simStore, scan}, slog.New(slog.DiscardHandler)
	on := Mesh{Engine: store, instead: store, Last: m.observe, Fresh: func(context.Context) (topology.Observation, string) { return m.observe() }}
	m.whole = NewWhole(WholeOptions{Mesh: on, Rechecked: true, Save: func(Tables) {}, Ledger: m.ledger, Log: log})
	m.verifier = New(Options{Node: "n1", Slot: simSlot, Mesh: on, RowsPerSecond: rate, Save: func(Saved) {}, Ledger: m.ledger, Owe: m.whole.Owe, Log: log})
	var running sync.WaitGroup
	running.Go(func() { m.verifier.Run(t.Context()) })
	running.Go(func() { m.whole.Run(t.Context()) })
	t.Cleanup(running.Wait)
	synctest.Wait()
	return m
}

// insert has n1 write new rows in one transaction; silent ones stay there.
func (m busyMesh) insert(rows int, silent bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	changes := make([]simChange, rows)
	for i := range changes {
		changes[i] = simChange{kind: simInsert, simRow: simRow{simTable("bulk"), m.value()}, value: strconv.Itoa(i)}
	}
	m.commit(m.nodes[0], silent, changes...)
}

// pass lets time pass, in which replication works or stands.
func (m busyMesh) pass(span time.Duration, replicating bool) {
	for range span / time.Second {
		m.mu.Lock()
		if replicating {
			m.replicate()
		}
		m.mu.Unlock()
		<-time.After(time.Second)
	}
}

func (m busyMesh) differing() int {
	rows, _ := m.ledger.Rows()
	return len(rows)
}

func TestOnlyALimitLeavesTheComparisonBehind(t *testing.T) {
	pgtest.Exhaustive(t)
	t.Parallel()
	for rate, want := range map[int]string{0: "", 100: "max_rows_per_second is 100"} {
		synctest.Test(t, func(t *testing.T) {
			m := runBusy(t, rate, mostPending, 0)
			m.insert(60_000, false)
			m.pass(20*time.Second, true)
			m.insert(1, true)
			m.pass(20*time.Second, true)
			if (m.differing() == 1) != (rate == 0) || m.verifier.Behind() != "" {
				t.Errorf("at a rate of %d: %d rows differ, and it is behind because %q", rate, m.differing(), m.verifier.Behind())
			}
			m.pass(40*time.Second, true)
			if got := m.verifier.Behind(); !strings.Contains(got, want) || (got == "") != (want == "") {
				t.Errorf("at a rate of %d it is behind because %q, want %q", rate, got, want)
			}
		})
	}
}

// A batch job's table is compared as soon as the others have its rows, each time, and is late only by the time after that.
func TestRowsBeyondTheRoomAreComparedWithTheirTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := runBusy(t, 0, 9, time.Second)
		for job := 1; job <= 2; job++ {
			m.insert(1, true)
			m.insert(9, false)
			m.pass(5*time.Minute, false)
			if m.whole.Behind() != "" || len(m.whole.Owed()) != 1 {
				t.Fatalf("job %d is not applied yet: behind because %q, owed %v", job, m.whole.Behind(), m.whole.Owed())
			}
			m.pass(15*time.Second, true)
			if m.differing() != job || len(m.whole.Owed()) > 0 {
				t.Fatalf("job %d: %d rows differ, owed %v", job, m.differing(), m.whole.Owed())
			}
		}
	})
}

func TestASlowScanIsBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := runBusy(t, 0, 9, 2*time.Minute)
		m.insert(10, false)
		m.pass(90*time.Second, true)
		if !strings.Contains(m.whole.Behind(), "public.bulk is compared whole, because "+bykey.TooMany) {
			t.Errorf("during the scan it is behind because %q", m.whole.Behind())
		}
		m.pass(time.Minute, true)
		if m.whole.Behind() != "" {
			t.Errorf("after the scan it is behind because %q", m.whole.Behind())
		}
	})
}
