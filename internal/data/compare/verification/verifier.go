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
	// Slot is a recovery slot of the node that is not moved beyond Place: a process begins there.
	Slot string
	Mesh Mesh
	// Interval is the pause between two rounds: 10 seconds by default.
	Interval time.Duration
	// Repair makes rows equal that differ: the last update wins.
	Repair bool
	// Restore also puts back the last write of a row if no node has it any more.
	Restore bool
	// RowsPerSecond limits how many rows are compared; 0 sets no limit.
	RowsPerSecond int
	// Saved is what an earlier process has saved, and Save saves it for the next one.
	Saved Saved
	Save  func(Saved)
	// Ledger gets the rows that differ. They are compared again now and then.
	Ledger *Ledger
	// Owe has a whole table compared, because it is not known which of its rows were written.
	Owe func(table topology.TableName, why string)
	// Compared, if set, gets the rows of each batch after their comparison, behind its barrier, with a session on each
	// node. An error is logged: the rows do not come again.
	Compared func(ctx context.Context, on *mesh.Group, rows []bykey.RowSet) error
	// Conflicts, if set, gets after each round how often older writes of other nodes have overwritten this one's.
	Conflicts func(map[topology.TableName]int64)
	Log       *slog.Logger
}

// Saved is what outlives the process.
type Saved struct {
	// SystemID and Timeline are those of the log that Place is in.
	SystemID uint64 `json:"system_id,string"`
	Timeline uint32 `json:"timeline"`
	// Place is the position from which the node's log has to be read again, Until the time up to which everything was compared.
	Place topology.LSN `json:"place"`
	Until time.Time    `json:"until"`
	// Differing are the rows that differ.
	Differing []Difference `json:"differing,omitempty"`
	// Owed are the contested rows that are still to be settled, such as during a pause.
	Owed []OwedRow `json:"owed,omitempty"`
	// Tables are those that were not left out: what another one has was written before anybody looked.
	Tables []string `json:"tables"`
	// Storages are how the node's tables were stored at the last look.
	Storages map[string]engine.Storage `json:"storages,omitempty"`
}

// State is what has been compared.
type State struct {
	// Until is the time up to which everything that the node has written was compared; zero if
	// nothing was.
	Until time.Time
	// Obstacle is why not everything is compared now.
	Obstacle string
	// Pending is how many rows are still to be compared, Compared how many were.
	Pending  int
	Compared int64
	// Left has, for each written table whose rows are not compared, why.
	Left map[topology.TableName]string
}

const (
	defaultInterval = 10 * time.Second
	// lateAfter is how much longer than a round a write may wait before the comparison counts as behind.
	lateAfter = time.Minute
	// leastBatch and mostBatch bound how many rows are compared together: as many as the rate allows in a round.
	leastBatch, mostBatch = 1000, 10_000
	// mostPending limits the rows in memory.
	mostPending = 500_000
	// againAfter is after how many rounds rows that differ are compared again, and readFor how long
	// the list of replicated tables is reused: at least readPause times as long as it took to read, which
	// is seconds with ten thousand tables.
	againAfter, readFor, readPause = 6, time.Minute, 50
	// rounds is how often a row that is being written is read before it is left for the next round.
	rounds = 4
	// waitLimit bounds each wait for the log and for the other nodes, lockLimit that for a lock.
	waitLimit, lockLimit = time.Minute, 2 * time.Second
	// firstRetry is the first pause of an agent that has never compared, and by how much each further one is longer.
	firstRetry = 250 * time.Millisecond
	// longWait is from when on such a wait shows as an obstacle.
	longWait = 20 * time.Second
)

// Verifier compares the writes of one node.
type Verifier struct {
	o Options
	// writes is nil while the log is not read, publications are those that it is read with.
	writes       writes
	publications []string
	contests     *contests
	// kept are the sessions of the last round, as long as each has rows to compare: a new one has to fill its caches.
	kept sessions
	// stale is set when the log has to be read with other publications.
	stale bool
	// undecodable is set when the log could not be decoded because a publication did not exist when it was written.
	undecodable bool
	// cut is how far what is being compared reaches.
	cut cut
	// compared is the end of the last cut that has passed.
	compared topology.LSN
	// unfinished is set while the rows up to there take more than a round.
	unfinished bool
	replicated replicated
	looked     catalogLook
	// doubted are tables whose last comparison has failed, perhaps because of another. Each is compared by itself, and
	// not before that time.
	doubted map[topology.TableName]time.Time
	// again is when the rows that differ were last compared again.
	again time.Time
	retry atomic.Bool

	mu    sync.Mutex
	saved Saved
	state State
}

// cut is a position of the node's log, with the time at which it was reached.
type cut struct {
	end topology.LSN
	at  time.Time
	// exposed is set if the node has written rows, and the log was not read since their barrier: it may yet show that older
	// writes have replaced them.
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
			obstacle = err.Error()
			v.hangUp()
			v.repairPart(ctx)
		}
		v.note(obstacle)
		if obstacle != "" && obstacle != reported {
			v.o.Log.Warn("not all rows are compared: tried again", "node", v.o.Node, "why", obstacle)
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

// Retry has the rows that differ repaired in the next round.
func (v *Verifier) Retry() { v.retry.Store(v.o.Repair) }

// State returns what has been compared so far.
func (v *Verifier) State() State {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.state
}

// Behind is why the comparison is over a minute behind; empty if it is not.
func (v *Verifier) Behind() string {
	switch s := v.State(); {
	case s.Until.IsZero() || time.Since(s.Until) <= v.o.Interval+lateAfter:
		return ""
	case s.Obstacle != "":
		return s.Obstacle
	case v.o.RowsPerSecond > 0 && s.Pending > 0:
		return fmt.Sprintf("verification.max_rows_per_second is %d: raise it, or leave it out", v.o.RowsPerSecond)
	}
	return "it has not caught up with the written rows yet"
}

// Place is the position of the node's log from which on it has still to be read; 0 if that is not
// known yet.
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
