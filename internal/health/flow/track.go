package flow

import (
	"time"

	"healer/postgres/engine"
	"healer/topology"
)

const (
	// pulseAfter is how long a link may stand still before the pulse of its nodes is read.
	pulseAfter = 1500 * time.Millisecond
	// minPulses is how many pulses in a row must show no work. Time alone proves nothing on a machine
	// that was suspended or is overloaded.
	minPulses = 4
	// maxRetries is how often a link may connect without delivering anything before its work stops
	// counting: it applies the same transaction again and again.
	maxRetries = 2
	// walPage is XLOG_BLCKSZ.
	walPage = 8192
)

// The wait events of a walsender that has nothing to do.
const (
	waitsForWAL     = "walsenderwaitforwal"
	waitsForSocket  = "walsenderwritedata"
	waitsForStandby = "waitforstandbyconfirmation"
)

// sighting is a link as an observation shows it.
type sighting struct {
	sub topology.Subscription
	// slot is zero if the provider has none for the subscription.
	slot topology.Slot
	// lives are those of provider and subscriber.
	lives    [2]topology.Identity
	flushed  topology.LSN
	failures int64
}

func (s sighting) connected() bool { return s.slot.Active && s.sub.Worker != topology.WorkerNone }

// held reports whether Healer keeps the subscription disabled at a question.
func (s sighting) held() bool {
	return s.sub.Takeover.Cause == topology.CauseDuplicateKey && s.sub.Undecided()
}

func (s sighting) slotLost() bool { return s.slot.Name == "" || s.slot.WALStatus == "lost" }

// beat is a link as the pulses of its nodes show it.
type beat struct {
	sender  engine.Sender
	applier engine.Applier
	// inserted is the end of the subscriber's log, due as in track at that time.
	inserted, due topology.LSN
}

// track is what is known of one link. Its methods read no clock and no server.
type track struct {
	sighting
	// due is how far the provider's log has whole records; reached how far the subscriber has them.
	due, reached topology.LSN
	// proved is set once the link was seen to work.
	proved bool
	// still is nil while the link moves or has nothing to deliver.
	still *standstill
	// goal was due at goalAt, and is not reached yet. late is since when goals take too long.
	goal         topology.LSN
	goalAt, late time.Time
}

// standstill is a time in which a link delivers nothing.
type standstill struct {
	// since is its beginning, worked when the processes were last seen at work.
	since, worked time.Time
	last          beat
	// pulses counts all, idle those since worked. stuck and lasting count the latest in a row in which the
	// walsender left the log unread, and in which the same worker showed no work.
	pulses, idle, stuck, lasting int
	// failed is set if the apply worker has ended with an error.
	failed bool
	// refusals counts the observations that have shown another such error.
	refusals int
	// retries counts new connections to the provider; retried is the time of the last.
	retries int
	retried time.Time
	// cause is set once the link counts as stopped; next is when to look for it again.
	cause topology.Cause
	next  time.Time
	// suspected is what the searches for a cause have found since suspectedAt.
	suspected   topology.CauseKind
	suspectedAt time.Time
}

// observe takes a sighting.
func (t *track) observe(s sighting, now time.Time, patience time.Duration) {
	// The WAL writer flushes whole pages, and no walsender can read a record whose end is not flushed.
	if s.flushed%walPage != 0 {
		t.due = s.flushed
	} else if s.flushed > t.flushed {
		t.due = t.flushed
	}
	first, reached := t.goalAt.IsZero(), max(t.reached, s.sub.Progress, s.slot.Confirmed)
	moved, failed := !first && reached > t.reached, !first && s.failures > t.failures
	wasDown := !first && !t.slot.Active && t.sub.Worker == topology.WorkerNone
	t.sighting, t.reached = s, reached
	t.measureLag(now, patience)
	if moved || s.connected() && reached >= t.due {
		t.still, t.proved = nil, true
		if s.connected() {
			return
		}
	}
	if t.still == nil {
		t.still = &standstill{since: now, worked: now}
	}
	t.still.failed = t.still.failed || failed
	if failed {
		t.still.refusals++
	}
	if failed && wasDown { // PostgreSQL does not count failures to connect
		t.still.retried = now
	}
}

// measureLag notes since when the subscriber takes longer than patience to get what is due.
func (t *track) measureLag(now time.Time, patience time.Duration) {
	slow := now.Sub(t.goalAt) >= patience
	if t.reached < t.goal {
		if slow && t.late.IsZero() {
			t.late = t.goalAt
		}
		return
	}
	if !slow || t.reached >= t.due {
		t.late = time.Time{}
	}
	t.goal, t.goalAt = t.due, now
}

// wantsPulse reports whether observations are not enough to judge the link.
func (t *track) wantsPulse(now time.Time) bool {
	return t.still != nil && (t.still.failed || now.Sub(t.still.since) >= pulseAfter)
}

// feel takes a beat of a link that stands still.
func (t *track) feel(b beat, now time.Time) {
	s, was := t.still, t.still.last
	b.due = t.due
	s.last = b
	s.pulses++
	if s.pulses == 1 {
		return
	}
	if b.sender.PID != was.sender.PID && b.sender.PID != 0 || was.sender.PID == 0 && b.sender.Decoded > was.sender.Decoded {
		s.retries, s.retried = s.retries+1, now
	}
	works := b.worksSince(was)
	s.stuck = inARow(s.stuck, !works && b.sender.PID != 0 && b.sender.PID == was.sender.PID &&
		b.sender.Sent == was.sender.Sent && b.sender.Sent < was.due && b.sender.Wait != waitsForSocket)
	s.lasting = inARow(s.lasting, !works && b.applier.PID != 0 && b.applier.PID == was.applier.PID)
	s.idle++
	if s.retries < maxRetries && works {
		s.worked, s.idle, t.proved = now, 0, true
		s.cause, s.suspected, s.next = topology.Cause{}, "", time.Time{}
	}
}

func inARow(n int, again bool) int {
	if again {
		return n + 1
	}
	return 0
}

// worksSince reports whether the link's processes have got on since an earlier beat.
func (b beat) worksSince(was beat) bool {
	switch {
	case b.applier.PID == 0 || b.applier.PID != was.applier.PID:
		return false
	case b.applier.Migrating && b.applier.Locked == 0:
		return true
	case b.sender.PID == 0 || b.sender.PID != was.sender.PID:
		return b.applier.Copying
	case b.applier.Locked != 0:
		return b.applier.Heard != was.applier.Heard && b.applier.Locked == b.applier.PID // one short wait after another
	}
	received := b.sender.Written > was.sender.Written || b.sender.Written >= b.due && b.applier.Rest == engine.Listening
	return received || b.appliesSince(was) || b.decodesSince(was)
}

// appliesSince: the subscriber is in the middle of a transaction. Where the time of the last message
// does not show that, its log has to grow at least.
func (b beat) appliesSince(was beat) bool {
	a, wrote := b.applier, b.inserted > was.inserted
	switch {
	case a.Busy && was.applier.Busy && wrote:
		return true
	case a.Heard != "":
		return a.Heard != was.applier.Heard && (a.Open || a.Busy)
	}
	return a.Open && a.Rest == engine.Listening && wrote
}

// decodesSince: the walsender works through a log that has nothing for the subscriber so far. Within
// one transaction its position stays, but it reads what it has spilled and takes replies.
func (b beat) decodesSince(was beat) bool {
	busy := func(s engine.Sender) bool {
		return s.Wait != waitsForWAL && s.Wait != waitsForSocket && s.Wait != waitsForStandby
	}
	return busy(b.sender) && busy(was.sender) && b.sender.Sent < was.due && b.sender != was.sender
}

// overdue reports whether the link has shown no work for too long.
func (s *standstill) overdue(now time.Time, patience time.Duration) bool {
	return s.idle >= minPulses && now.Sub(s.worked) >= patience
}

func (t *track) stopped() bool { return t.still != nil && t.still.cause.Kind != "" }

// flow is the verdict.
func (t *track) flow(l link) topology.Flow {
	f := topology.Flow{Provider: l.provider, Subscriber: l.subscriber, Subscription: t.sub.Name, State: topology.FlowFlowing}
	switch {
	case t.stopped():
		f.State, f.Since, f.Cause = topology.FlowFailing, t.still.since, t.still.cause
		if t.connected() && (t.still.retried.IsZero() || f.Cause.Kind == topology.CauseLock) {
			f.State = topology.FlowStalled
		}
	case !t.late.IsZero():
		f.State, f.Since = topology.FlowLagging, t.late
	}
	return f
}
