package userapp

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/session"
	"healer/chaos/workload"
	"healer/internal/concurrent/beat"
)

const (
	// probeEvery is the pause between two probes, and probeLimit how long one may take.
	probeEvery, probeLimit = 100 * time.Millisecond, 2 * time.Second
	// failedPause is the least time from the failure of a client to its next start.
	failedPause = 500 * time.Millisecond
)

// probeSQL writes a row, and counts the committed changes of the user's replicable tables. ANALYZE or a crash resets
// that count, so only its rise means something.
const probeSQL = `with probe as (insert into ` + probeTable + ` default values)
	select coalesce(sum(pg_stat_get_mod_since_analyze(oid)), 0)::bigint from pg_class
	where relkind = 'r' and relpersistence = 'p' and relowner = current_user::regrole
		and relnamespace <> '` + workload.Namespace + `'::regnamespace`

// seat is the place of one client: beside a node, or on whichever of them is the primary.
type seat struct {
	app   *App
	name  string
	nodes []Node

	mu  sync.Mutex
	now seatState
}

type seatState struct {
	// probed is when a probe last committed, and pause the longest time between two.
	probed time.Time
	pause  time.Duration
	// changed is when the user's tables were last seen to have changed.
	changed time.Time
	// failure is that of the last client which has ended, if it has failed.
	failure  error
	failures int
}

func (s *seat) String() string {
	if len(s.nodes) > 1 {
		return "the primary"
	}
	return s.name
}

func (s *seat) state() seatState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now
}

func (s *seat) note(change func(*seatState)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.now)
}

func (st *seatState) endPause() {
	if !st.probed.IsZero() {
		st.pause = max(st.pause, time.Since(st.probed))
	}
}

// keep keeps a client and a probe on the seat until ctx ends.
func (s *seat) keep(ctx context.Context) {
	for at := 0; ctx.Err() == nil; {
		at = s.stay(ctx, at)
	}
	s.note((*seatState).endPause)
}

// stay serves a node until another one of the seat takes the writes, and returns that.
func (s *seat) stay(ctx context.Context, at int) (next int) {
	var client sync.WaitGroup
	defer client.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	client.Go(func() { s.runClients(ctx, s.nodes[at]) })
	kept, changes := session.Kept{On: s.nodes[at]}, int64(math.MaxInt64) // the first probe shows no rise
	defer kept.Close()
	for ; ctx.Err() == nil; beat.Sleep(ctx, probeEvery) {
		if s.app.o.Serves(ctx, s.nodes[at].Name) {
			changes = s.probe(ctx, &kept, changes)
			continue
		}
		for other, n := range s.nodes {
			if other != at && s.app.o.Serves(ctx, n.Name) {
				return other
			}
		}
	}
	return at
}

// runClients starts the client whenever none runs and the node takes writes.
func (s *seat) runClients(ctx context.Context, n Node) {
	for pause := time.Duration(0); beat.Sleep(ctx, pause); {
		pause = probeEvery
		if !s.app.o.Serves(ctx, n.Name) {
			continue
		}
		err := n.run(ctx, s.app.o.Client, s.app.log(n.Name+".client"))
		if ctx.Err() != nil {
			return
		}
		pause = 0
		s.note(func(st *seatState) { st.failure = err })
		if err != nil {
			pause = failedPause
			s.note(func(st *seatState) { st.failures++ })
		}
	}
}

// probe gets the last result of probeSQL, and returns the new one; the same if it fails.
func (s *seat) probe(ctx context.Context, kept *session.Kept, before int64) (changes int64) {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	err := kept.Do(ctx, func(ctx context.Context, conn *pgx.Conn) error { return conn.QueryRow(ctx, probeSQL).Scan(&changes) })
	if err != nil {
		return before
	}
	s.note(func(st *seatState) {
		st.endPause()
		st.probed = time.Now()
		if changes > before {
			st.changed = st.probed
		}
	})
	return changes
}

// Connect implements session.Connector.
func (n Node) Connect(ctx context.Context) (*pgx.Conn, error) {
	return pgx.Connect(ctx, n.URL.String()+"?sslmode=disable")
}
