package gap

import (
	"context"
	"errors"
	"sync"
	"time"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/sql/keyset"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// sessionLinger is how long a server may take to notice that one of this run's sessions has died. Until then, a lock that is
// still held is assumed to be ours and not another agent's.
const sessionLinger = 15 * time.Second

// Laggard is what a run keeps for one laggard: the apply session, which holds the lock, and the touched keys. Only one
// step at a time changes it.
type Laggard struct {
	planner.Lane

	mu      sync.Mutex
	session *apply.Session
	lostAt  time.Time
	touched *keyset.Touched
	// equal is true if the gap was closed by copying rows, and this run has found them equal.
	equal bool
	// conflicts accumulates over all attempts, because each transaction is applied only once.
	conflicts topology.ConflictLog
}

// Progress returns the origin LSN that the apply session has reached; false if there is no session.
func (l *Laggard) Progress() (topology.LSN, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session == nil {
		return 0, false
	}
	return l.session.Progress(), true
}

// Touched returns the keys that the gap has touched; nil until it is replayed.
func (l *Laggard) Touched() *keyset.Touched {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.touched
}

// Borrow returns the touched keys, which are not replaced until done is called. They are nil if a step is using the
// laggard at this moment.
func (l *Laggard) Borrow() (keys *keyset.Touched, done func()) {
	if !l.mu.TryLock() {
		return nil, func() {}
	}
	return l.touched, l.mu.Unlock
}

// Equal reports whether the laggard's gap was closed by copying rows, and these were found equal (see SetEqual).
func (l *Laggard) Equal() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.equal
}

// SetEqual records that the gap was closed by copying rows, and that they were found equal.
func (l *Laggard) SetEqual() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.equal = true
}

// Close ends the session, and frees the touched keys.
func (l *Laggard) Close(ctx context.Context) error {
	return errors.Join(l.Unlock(ctx), l.SetTouched(nil))
}

// Acquire returns the laggard's apply session, and opens it if there is none. If another agent holds
// the lock, the error is a Conflict.
func (r *Replayer) Acquire(ctx context.Context, p planner.Plan, l *Laggard) (*apply.Session, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != nil {
		return l.session, nil
	}
	target, sub, err := r.Subscription(l.Target, p.Node)
	if err != nil {
		return nil, err
	}
	resolution, err := r.Resolution(ctx, p.Survivors)
	if err != nil {
		return nil, err
	}
	conn, err := r.Session(ctx, l.Target)
	if err != nil {
		return nil, err
	}
	session, err := apply.NewSession(ctx, conn, r.Repair.Target(target, p.Node, sub, resolution))
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return nil, l.lockFault(postgres.Wrap(l.Target, err))
	}
	l.session = session
	return session, nil
}

// lockFault makes a lock conflict transient if the lock is probably still held by this run's own broken session.
func (l *Laggard) lockFault(err error) error {
	if topology.ClassOf(err) != topology.Conflict || l.lostAt.IsZero() || time.Since(l.lostAt) > sessionLinger {
		return err
	}
	return codes.New("lock_lingers").On(l.Target).Transient().
		Errorf("cannot resume replaying transactions yet: Healer's previous connection broke, and its backend " +
			"probably still holds the advisory lock for the replay; Healer tries again until that backend has exited")
}

// AddConflicts adds the conflicts of an attempt and returns those of all.
func (l *Laggard) AddConflicts(c topology.ConflictLog) *topology.ConflictLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conflicts.Merge(c)
	all := l.conflicts.First(topology.ListedConflicts)
	return &all
}

// Broken closes the session after an error that may have ended it. The next attempt opens a new one
// and continues from its progress.
func (l *Laggard) Broken(ctx context.Context) {
	_ = l.Unlock(ctx)
	l.mu.Lock()
	l.lostAt = time.Now()
	l.mu.Unlock()
}

// SetTouched replaces the keys that a replay has touched.
func (l *Laggard) SetTouched(keys *keyset.Touched) error {
	l.mu.Lock()
	old := l.touched
	l.touched = keys
	l.mu.Unlock()
	return old.Close()
}

// Unlock ends the session if there is one.
func (l *Laggard) Unlock(ctx context.Context) error {
	l.mu.Lock()
	session := l.session
	l.session = nil
	l.mu.Unlock()
	if session == nil {
		return nil
	}
	return session.Close(ctx)
}
