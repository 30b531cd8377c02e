package verification

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/mesh"
	"healer/postgres/engine"
	"healer/topology"
)

// Options configure a Verifier.
type Options struct {
	// Node is the node whose writes are compared.
	Node string
	// Slot is a recovery slot on the node that is not advanced beyond Verifier.Place, so that a new process can resume there.
	Slot string
	Mesh Mesh
	// Interval is the pause between two rounds of comparison: 10 seconds by default.
	Interval time.Duration
	// Repair makes rows equal that differ: the last update wins.
	Repair bool
	// Restore also restores the last write of a row if no node has it any more.
	Restore bool
	// RowsPerSecond limits how many rows are compared; 0 sets no limit.
	RowsPerSecond int
	// Saved is what an earlier process has saved, and Save saves it for the next one.
	Saved Saved
	Save  func(Saved)
	// Ledger receives the rows that differ. They are compared again periodically.
	Ledger *Ledger
	// Owe requests a full comparison of a table whose written rows are unknown.
	Owe func(table topology.TableName, why string)
	// Compared, if set, is called with the rows of each batch after replication has caught up and they have been compared, and
	// with a session on each node. An error is only logged, and the rows are not passed again.
	Compared func(ctx context.Context, on *mesh.Group, rows []bykey.RowSet) error
	// Conflicts, if set, is called after each round of comparison with the number of this node's writes that older writes from
	// other nodes have overwritten, by table.
	Conflicts func(map[topology.TableName]int64)
	Log       *slog.Logger
}

// Saved is the state that survives a restart.
type Saved struct {
	// SystemID and Timeline identify the WAL that Place refers to.
	SystemID uint64 `json:"system_id,string"`
	Timeline uint32 `json:"timeline"`
	// Place is the LSN from which the node's WAL has to be read again. Until is the time up to which everything was compared.
	Place topology.LSN `json:"place"`
	Until time.Time    `json:"until"`
	// Differing are the rows that differ.
	Differing []Difference `json:"differing,omitempty"`
	// Owed are the contested rows that are still unresolved, for example during a pause.
	Owed []OwedRow `json:"owed,omitempty"`
	// Tables lists the tables that are being compared. Any other table may contain rows that were never compared.
	Tables []string `json:"tables"`
	// Storages records how the node's tables were stored when the catalogs were last read.
	Storages map[string]engine.Storage `json:"storages,omitempty"`
}

// State says how far the comparison of the node's written rows has got, and what holds it up.
type State struct {
	// Until is the time up to which everything that the node has written was compared; zero if
	// nothing was.
	Until time.Time
	// Obstacle is why not everything is compared now.
	Obstacle string
	// Pending is how many rows are still to be compared, Compared how many were.
	Pending  int
	Compared int64
	// Left holds, for each written table whose rows are not compared, the reason.
	Left map[topology.TableName]string
}

const (
	defaultInterval = 10 * time.Second
	// lateAfter is how much longer than a round a write may wait before the comparison counts as behind.
	lateAfter = time.Minute
	// leastBatch and mostBatch bound the size of a batch, which is otherwise what the rate limit allows in one round.
	leastBatch, mostBatch = 1000, 10_000
	// mostPending limits the rows in memory.
	mostPending = 500_000
	// Rows that differ are compared again after againAfter rounds. The list of replicated tables is reused for readFor, or for
	// readPause times as long as it took to read if that is longer. With ten thousand tables, reading it takes seconds.
	againAfter, readFor, readPause = 6, time.Minute, 50
	// rounds is how often a row that is being written is read before it is left for the Verifier's next round.
	rounds = 4
	// waitLimit bounds each wait for the WAL or for the other nodes, and lockLimit each wait for a lock.
	waitLimit, lockLimit = time.Minute, 2 * time.Second
	// firstRetry is the first pause of an agent that has not completed a round yet. Each further pause is that much longer.
	firstRetry = 250 * time.Millisecond
	// longWait is the duration after which such a wait is shown as an obstacle.
	longWait = 20 * time.Second
)

// Verifier compares the writes of one node.
type Verifier struct {
	o Options
	// writes is nil while the WAL is not being read. publications are those with which it is decoded.
	writes       writes
	publications []string
	contests     *contests
	// kept holds the sessions of the last round. They are reused while every round has rows to compare, because a new session
	// has to fill its caches.
	kept sessions
	// stale is set when the WAL has to be decoded with different publications.
	stale bool
	// undecodable is set when the WAL could not be decoded because it is older than one of the publications.
	undecodable bool
	// cut is the LSN up to which writes are currently being compared.
	cut cut
	// compared is the end of the last cut that was completely compared.
	compared topology.LSN
	// unfinished is set while the rows up to cut take more than one round.
	unfinished bool
	replicated replicated
	looked     catalogLook
	// doubted holds the tables whose last comparison failed, perhaps because of another table in the batch. Each is compared
	// on its own, and not before the given time.
	doubted map[topology.TableName]time.Time
	// again is when the rows that differ were last compared again.
	again time.Time
	retry atomic.Bool

	mu    sync.Mutex
	saved Saved
	state State
}

// cut is an LSN in the node's WAL, with the time at which it was reached.
type cut struct {
	end topology.LSN
	at  time.Time
	// exposed is set if the node has written rows up to the cut, and the WAL has not been read since the wait for their
	// replication. It may still show that older writes have replaced them.
	exposed bool
}

// New returns a Verifier that does nothing until Run.
func New(o Options) *Verifier {
	if o.Interval <= 0 {
		o.Interval = defaultInterval
	}
	v := &Verifier{
		o: o, saved: o.Saved, contests: newContests(o.Node), doubted: map[topology.TableName]time.Time{},
		state: State{Until: o.Saved.Until, Left: map[topology.TableName]string{}},
	}
	v.contests.inherit(o.Saved.Owed)
	return v
}

// Run compares until ctx ends.
func (v *Verifier) Run(ctx context.Context) {
	defer func() { v.close(context.WithoutCancel(ctx)) }()
	reported, soon := "", firstRetry
	for ctx.Err() == nil {
		began := time.Now()
		obstacle := ""
		more, err := v.round(ctx)
		if err != nil && ctx.Err() == nil {
			obstacle = explain(err, v.o.Slot)
			v.closeSessions()
			v.repairPart(ctx)
		}
		v.note(obstacle)
		if obstacle != "" && obstacle != reported {
			v.o.Log.Warn("cannot compare all written rows; will retry", "node", v.o.Node, "why", obstacle)
		}
		reported = obstacle
		pause := v.o.Interval - time.Since(began)
		if obstacle != "" {
			pause = max(pause, v.o.Interval/2)
		}
		if v.State().Until.IsZero() && soon < pause { // a new cluster is not healthy before its first round
			pause, soon = soon, soon+firstRetry
		}
		if more && err == nil {
			continue // it is behind
		}
		if v.rest(ctx, pause, err) != nil {
			return
		}
	}
}

// Retry makes the next round of comparison repair the rows that are known to differ.
func (v *Verifier) Retry() { v.retry.Store(v.o.Repair) }

// State returns what has been compared so far.
func (v *Verifier) State() State {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state
}

// Behind returns why the comparison is more than a minute behind, or "" if it is not.
func (v *Verifier) Behind() string {
	switch s := v.State(); {
	case s.Until.IsZero() || time.Since(s.Until) <= v.o.Interval+lateAfter:
		return ""
	case s.Obstacle != "":
		return s.Obstacle
	case v.o.RowsPerSecond > 0 && s.Pending > 0:
		return fmt.Sprintf("verification.max_rows_per_second is %d: raise it, or leave it out", v.o.RowsPerSecond)
	}
	return "the comparison has not caught up with the written rows yet"
}

// Place returns the LSN from which the node's WAL is still needed; 0 if that is not known yet.
func (v *Verifier) Place() topology.LSN {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.saved.Place
}

// note updates the state after a round.
func (v *Verifier) note(obstacle string) {
	if v.o.Conflicts != nil {
		v.o.Conflicts(v.contests.counted())
	}
	pending := 0
	if v.writes != nil {
		pending = v.writes.Len()
		for _, t := range v.writes.Keyless() {
			v.leave(t, "it has no key")
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state.Obstacle, v.state.Pending = obstacle, pending
}
