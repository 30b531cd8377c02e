package flow

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/postgres/engine"
	"healer/postgres/pglogical"
	"healer/postgres/spock"
	"healer/topology"
)

const (
	// diagnoseLimit bounds the search for one cause.
	diagnoseLimit = 8 * time.Second
	// A cause is looked for again after a quarter of the time for which the link has stood still, within
	// these bounds.
	minRecheck, maxRecheck = 2 * time.Second, time.Minute
	// retryWindow is how long after its last connection a worker still counts as able to connect.
	retryWindow = 30 * time.Second
)

// diagnose sets the cause of a link that stands still, if it has stopped. A lost slot and a
// transaction that cannot be applied do not pass by themselves, so they need no patience.
func (m *Monitor) diagnose(ctx context.Context, obs topology.Observation, l link, t *track, now time.Time) {
	s := t.still
	refused := m.Prompt && s.refusals > 1 && s.last.applier.PID == 0 && !t.stopped()
	overdue := refused || s.overdue(now, m.Patience)
	ctx, cancel := context.WithTimeout(ctx, diagnoseLimit)
	defer cancel()
	if !overdue && s.suspected == "" && s.overdue(now, m.Patience/2) { // so that it is confirmed by the time it is due
		s.suspect(m.cause(ctx, obs, l, t, now).Kind, now)
	}
	if now.Before(s.next) && (t.stopped() || !overdue) {
		return
	}
	switch {
	case t.slotLost() && s.pulses > 1:
		s.cause = slotCause(l, t.sighting)
	case t.held():
		s.cause = m.heldCause(ctx, obs, t.flow(l))
	case refused:
		s.retried = now
		s.cause = m.cause(ctx, obs, l, t, now)
	case overdue:
		if !s.adopt(m.cause(ctx, obs, l, t, now), now, m.Patience) {
			s.next = now.Add(m.Patience / 2)
			return
		}
	case t.sub.Enabled && !t.slotLost() && s.last.applier.PID == 0 && (s.failed || !s.retried.IsZero()):
		if c, found := m.blocker(ctx, obs, t.flow(l)); found {
			s.cause = c
		}
	default:
		return
	}
	s.next = now.Add(min(max(now.Sub(s.since)/4, minRecheck), maxRecheck))
}

// adopt takes a cause. One that is found by elimination has to last longer than a worker takes to start again: just
// after a lock is released or a password corrected, a link looks as if it had no route.
func (s *standstill) adopt(c topology.Cause, now time.Time, patience time.Duration) bool {
	s.suspect(c.Kind, now)
	byElimination := slices.Contains([]topology.CauseKind{
		topology.CauseNoRoute, topology.CauseWorkerHung, topology.CauseApplyError, topology.CauseUnknown,
	}, c.Kind)
	if byElimination && c.Kind != s.cause.Kind && now.Sub(s.suspectedAt) < patience*2/5 {
		return false
	}
	s.cause = c
	return true
}

func (s *standstill) suspect(kind topology.CauseKind, now time.Time) {
	if kind != s.suspected {
		s.suspected, s.suspectedAt = kind, now
	}
}

func (m *Monitor) blocker(ctx context.Context, obs topology.Observation, f topology.Flow) (topology.Cause, bool) {
	if m.Blocker == nil {
		return topology.Cause{}, false
	}
	return m.Blocker(ctx, obs, f)
}

// heldCause names the row of a question. Once that is answered, the link still waits for the next attempt.
func (m *Monitor) heldCause(ctx context.Context, obs topology.Observation, f topology.Flow) topology.Cause {
	if c, found := m.blocker(ctx, obs, f); found {
		return c
	}
	return topology.Cause{
		Kind: topology.CauseDuplicateKey, Detail: "Healer has stopped the subscription at duplicate rows that need an operator's decision",
		Remedy: "healer link heal",
	}
}

// cause finds out why a link has shown no work for too long.
func (m *Monitor) cause(ctx context.Context, obs topology.Observation, l link, t *track, now time.Time) topology.Cause {
	s := t.still
	if pid := s.last.applier.Locked; pid != 0 {
		if c, found := m.Mesh.LockCause(ctx, l.subscriber, pid); found {
			return c
		}
	}
	if s.stuck >= minPulses-1 {
		return senderCause(l, s.last.sender)
	}
	if s.last.sender.PID == 0 {
		if c, found := m.Mesh.LoginCause(ctx, l.subscriber, l.provider); found {
			return c
		}
	}
	subscriber, _ := obs.Node(l.subscriber)
	// After some errors Spock's worker ignores the stream until the connection times out, and then begins again.
	loops := subscriber.Engine == spock.Name && s.retries >= maxRetries && s.last.sender.PID != 0
	retries := t.sub.Halted || loops || s.lasting < minPulses && now.Sub(s.retried) <= retryWindow
	// pglogical may take minutes to start a worker again, so an error shows only once.
	dormant := subscriber.Engine == pglogical.Name && s.last.applier.PID == 0 && s.last.sender.PID == 0
	if retries || dormant || s.cause.Kind == topology.CauseDuplicateKey { // however long the worker pauses
		if c, found := m.blocker(ctx, obs, t.flow(l)); found {
			return c
		}
	}
	if !retries && !dormant {
		return silenceCause(l, s.last)
	}
	if c, found := m.Mesh.SchemaCause(ctx, l.subscriber, l.provider); found {
		return c
	}
	if m.Outdated != nil {
		if c, found := m.Outdated(ctx, obs, t.flow(l)); found {
			return c
		}
	}
	c := topology.Cause{
		Kind: topology.CauseApplyError, Detail: "the apply worker connects, but then exits with an error",
		Remedy: "fix the error that the PostgreSQL log of " + l.subscriber + " shows (do not simply " +
			"DELETE a conflicting row: the DELETE would replicate to all nodes)",
	}
	if !retries {
		c.Kind, c.Detail = topology.CauseUnknown, "the apply worker cannot connect, or was not restarted after an error"
	}
	if t.sub.Halted || dormant {
		c.Remedy += ", then run on " + l.subscriber + ": " + t.sub.Enable
	}
	return c
}

func slotCause(l link, s sighting) topology.Cause {
	what := "has lost its WAL"
	if s.slot.Name == "" {
		what = "does not exist"
	}
	return topology.Cause{
		Kind: topology.CauseSlotLost, Detail: fmt.Sprintf("slot %s on %s %s", s.sub.Slot, l.provider, what),
		Remedy: "healer link heal --dry-run",
	}
}

// senderCause explains a walsender that leaves the log unread.
func senderCause(l link, s engine.Sender) topology.Cause {
	if s.Wait == waitsForStandby {
		return topology.Cause{
			Kind: topology.CauseStandby, Detail: l.provider + " is waiting for its physical standby to confirm the WAL before sending it",
			Remedy: "start the standby, or remove its slot from synchronized_standby_slots on " + l.provider,
		}
	}
	return hung(topology.CauseSenderHung, "walsender", l.provider, s.PID)
}

func hung(kind topology.CauseKind, process, node string, pid int) topology.Cause {
	return topology.Cause{
		Kind: kind, PID: pid, Detail: fmt.Sprintf("%s %d on %s hangs", process, pid, node),
		Remedy: fmt.Sprintf("if ps shows it stopped, kill -CONT %d; otherwise on %s: SELECT pg_terminate_backend(%[1]d)", pid, node),
	}
}

// silenceCause explains a link on which no error occurs, and nothing arrives.
func silenceCause(l link, b beat) topology.Cause {
	a := b.applier
	switch {
	case a.PID == 0 && a.NoRoom:
		return topology.Cause{
			Kind: topology.CauseNoWorker, Detail: l.subscriber + " has no free worker process to run the apply worker",
			Remedy: "raise max_worker_processes and max_logical_replication_workers on " + l.subscriber + ", and restart the server",
		}
	case a.Wait == "SyncRep":
		return topology.Cause{
			Kind: topology.CauseStandby, Detail: "the apply worker waits for a synchronous standby of " + l.subscriber,
			Remedy: "start the standby, or remove it from synchronous_standby_names on " + l.subscriber,
		}
	case a.Overdue, a.PID != 0 && a.Rest == engine.Working && (a.Open || b.sender.PID != 0):
		return hung(topology.CauseWorkerHung, "apply worker", l.subscriber, a.PID)
	case b.sender.PID != 0:
		return topology.Cause{
			Kind: topology.CauseNoRoute, Detail: fmt.Sprintf("the data that %s sends does not arrive at %s", l.provider, l.subscriber),
			Remedy: fmt.Sprintf("check the network between %s and %s, and the server log of %[2]s", l.provider, l.subscriber),
		}
	}
	return topology.Cause{
		Kind: topology.CauseNoRoute, Detail: fmt.Sprintf("%s cannot connect to %s", l.subscriber, l.provider),
		Remedy: fmt.Sprintf("check the network from %s to %s, pg_hba.conf on %[2]s, and the subscription's address and password file", l.subscriber, l.provider),
	}
}
