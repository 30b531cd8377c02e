package role

import (
	"errors"
	"time"

	"healer/internal/codes"
	"healer/topology"
)

const (
	// nodeLimit is the timeout of a request to a node, and slowLimit that of one which may have to write or wait for a lock.
	nodeLimit, slowLimit = 2 * time.Second, 10 * time.Second
	// While the role waits for something, it tries again after a twentieth of the time waited so far, within these limits.
	retrySoonest, retryLatest = 15 * time.Millisecond, time.Second
)

// task tracks the attempts at one action. At most one of them runs at a time.
type task struct {
	kind Kind
	// subject tells tasks of one kind apart.
	subject string

	// running is the ID of the current attempt, or 0, and started its time.
	running uint64
	started time.Time
	// wanted is set if a row has asked for the task in this Step, and cancelled if its attempt has been told to end.
	wanted, cancelled bool

	// Result, began and ended are those of the last attempt that has ended.
	Result
	began, ended time.Time
	// failingSince is when the attempts began to fail. It means nothing if the last one succeeded.
	failingSince time.Time
}

// succeededSince reports whether the last attempt began at or after the given time, and has succeeded.
func (t *task) succeededSince(since time.Time) bool { return t.triedSince(since) && t.Err == nil }

func (t *task) triedSince(since time.Time) bool { return !t.began.IsZero() && !t.began.Before(since) }

// stuck reports whether the last attempt has failed for a reason that will not go away by itself.
func (t *task) stuck() bool { return t.Err != nil && topology.ClassOf(t.Err) == topology.Permanent }

// fail counts the last attempt as failed, because its result is not good enough.
func (t *task) fail() {
	t.Err = codes.New("no_primary").Transient().Errorf("the new primary cannot accept writes yet, " +
		"because Healer could not record the failover on enough nodes: healer status shows which are unreachable")
}

// task returns the task of that kind and subject.
func (r *Role) task(kind Kind, subject string) *task {
	for _, t := range r.tasks {
		if t.kind == kind && t.subject == subject {
			return t
		}
	}
	t := &task{kind: kind, subject: subject}
	r.tasks = append(r.tasks, t)
	return t
}

// receive stores the results of actions with their tasks.
func (s *step) receive() {
	for _, t := range s.tasks {
		t.wanted = false
		for _, res := range s.Results {
			if res.ID == t.running {
				s.conclude(t, res)
			}
		}
	}
}

func (s *step) conclude(t *task, res Result) {
	if t.Err == nil {
		t.failingSince = t.started
	}
	t.Result, t.began, t.ended, t.running = res, t.started, s.Now, 0
	if res.WasWritable {
		s.server(t.subject).hadClients = s.Now
	}
}

// start begins an attempt at the given time, unless one is running.
func (s *step) start(t *task, at time.Time, a Action) {
	t.wanted = true
	if t.running != 0 || !s.reached(at) {
		return
	}
	s.lastID++
	t.running, t.started, t.cancelled = s.lastID, s.Now, false
	a.Kind, a.ID = t.kind, s.lastID
	s.do(a)
}

// ensure reports whether an attempt that began at or after since has succeeded. Until then, it has the action tried.
func (s *step) ensure(t *task, since time.Time, a Action) bool {
	switch {
	case t.succeededSince(since):
		return true
	case t.running != 0 && t.started.Before(since): // its result will not count, so it is not wanted
	case t.triedSince(since):
		s.start(t, t.ended.Add(s.retryPause(latest(since, t.failingSince))), a)
	default:
		s.start(t, s.Now, a)
	}
	return false
}

// keep is ensure for something that may cease to be true. It repeats the action at the given interval.
func (s *step) keep(t *task, since time.Time, every time.Duration, a Action) bool {
	if !s.ensure(t, since, a) {
		return false
	}
	s.start(t, t.ended.Add(every), a)
	return true
}

func (s *step) retryPause(waitingSince time.Time) time.Duration {
	return min(max(s.Now.Sub(waitingSince)/20, retrySoonest), retryLatest)
}

// cancelUnwanted ends the waits, and the steps of a takeover, that no row asks for any more. Other actions are left to finish.
func (s *step) cancelUnwanted() {
	for _, t := range s.tasks {
		switch t.kind {
		case AwaitApplied, AwaitSchema, FollowSequences, TakeSequences, Fence, Mark, Receive, ApplyStored, RetireStores:
			if t.running != 0 && !t.wanted && !t.cancelled {
				t.cancelled = true
				s.do(Action{Kind: Cancel, ID: t.running})
			}
		default:
		}
	}
}

// readSince reports whether the observation began at or after the given time. If not, it has the mesh read.
func (s *step) readSince(since time.Time) bool {
	if !s.ReadAt.Before(since) {
		return true
	}
	s.start(s.task(Observe, ""), s.Now, Action{})
	return false
}

// watch has the mesh read again and again, for a row that has waited since the given time. It is a task of its own, so that readSince
// never waits for a reading that began too early.
func (s *step) watch(since time.Time) {
	t, asked := s.task(Observe, "watch"), s.task(Observe, "")
	if asked.running == 0 {
		s.start(t, latest(t.ended, asked.ended).Add(s.retryPause(since)), Action{})
	}
}

func latest(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// code returns the code of the error with which an attempt since the given time has failed, in brackets; empty if there is none.
func (t *task) code(since time.Time) string {
	fault, known := errors.AsType[*topology.Fault](t.Err)
	if !known || !t.triedSince(since) {
		return ""
	}
	return " (" + fault.Code + ")"
}
