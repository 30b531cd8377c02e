package steps

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/internal/data/apply"
	"healer/internal/data/conflict"
	"healer/internal/data/duplicate"
	"healer/internal/data/replay"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/data/wal"
	"healer/planner"
	"healer/postgres/engine"
	"healer/topology"
)

// settlement is one attempt to heal the links that duplicates have stopped. All that another attempt needs
// is on the servers: a link stays marked, and its slot keeps the backlog, until it is handed back.
type settlement struct {
	*Run
	referee *duplicate.Settlement
	nodes   []string
	links   []*takenLink
	// uncompared are contested rows that are left to a pending comparison.
	uncompared []bykey.RowSet

	applied, compared, repaired int64
	conflicts                   topology.ConflictLog
}

// takenLink is a link whose transactions the settlement applies.
type takenLink struct {
	engine.Pair
	sub     topology.Subscription
	gap     replay.Gap
	session *apply.Session
	backlog *duplicate.Backlog
	// stopped is what only a person can remove.
	stopped error
}

// checkSettle: never done before. Whether a duplicate is left shows only when the backlog is applied.
func (r *Run) checkSettle(context.Context, planner.Plan, planner.Step) (bool, string, error) {
	return false, "", nil
}

func (r *Run) applySettle(ctx context.Context, p planner.Plan, _ planner.Step) (executor.Result, error) {
	trigger := r.Trigger()
	if _, err := r.look(ctx, trigger.Lost); err != nil {
		return executor.Result{}, err
	}
	peers, err := r.sessions(ctx, p.Survivors)
	defer closeAll(ctx, peers)
	if err != nil { // another plan does without that node
		return executor.Result{}, &topology.Fault{Class: topology.Conflict, Code: "node_unreachable", Err: err}
	}
	s := &settlement{Run: r, nodes: p.Survivors}
	defer s.closeSessions(ctx)
	if s.referee, err = duplicate.NewSettlement(ctx, peers, r.Conflicts, trigger.Asked.Keep); err == nil {
		err = s.heal(ctx, p.Links)
	}
	return s.result(), r.Wrap("", err)
}

// heal leaves the links taken over after an error that may pass. After any other they are handed back, and
// stop again where a person has to act.
func (s *settlement) heal(ctx context.Context, links topology.Flows) error {
	var refused error
	for _, f := range links {
		err := s.takeOver(ctx, engine.Pair{From: f.Provider, To: f.Subscriber}, f.Subscription)
		if passing(ctx, err) {
			return err
		}
		refused = cmp.Or(refused, err)
	}
	if err := s.confirm(ctx); err != nil {
		return err
	}
	if err := s.handBack(ctx); err != nil {
		return err
	}
	return cmp.Or(refused, s.stopped())
}

// passing reports whether err is one after which another attempt goes on.
func passing(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || topology.ClassOf(err) != topology.Permanent)
}

// takeOver stops the worker of a link, and takes its replication origin.
func (s *settlement) takeOver(ctx context.Context, pair engine.Pair, subscription string) error {
	n, err := s.observed(pair.To)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(n.Subscriptions, func(sub topology.Subscription) bool { return sub.Name == subscription })
	if at < 0 {
		return topology.Faultf(topology.Conflict, "no_subscription", "%s has no subscription %s any more", n.Name, subscription)
	}
	provider, err := s.observed(pair.From)
	if err != nil {
		return err
	}
	l := &takenLink{Pair: pair, sub: n.Subscriptions[at], gap: replay.Gap{Origin: pair.From, Authors: provider.Authors()}}
	l.sub.Provider = pair.From
	if l.gap.Tables, err = s.Engine.Replayable(ctx, n.Name, l.sub); err != nil {
		return err
	}
	mark, err := s.Engine.TakeOver(ctx, n.Name, l.sub, topology.CauseDuplicateKey)
	if err != nil {
		return err
	}
	if mark.Cause != topology.CauseDuplicateKey {
		return topology.Faultf(topology.Conflict, "lock_held", "another plan heals the link from %s to %s", pair.From, pair.To)
	}
	conn, err := s.session(ctx, n.Name)
	if err != nil {
		return err
	}
	target := s.Repair.Target(n, pair.From, l.sub, conflict.LastUpdateWins)
	target.Settling = true
	if l.session, err = apply.NewSession(ctx, conn, target); err != nil {
		return s.Wrap(n.Name, err)
	}
	l.backlog = s.referee.Backlog(pair.From, pair.To, mark.From)
	s.links = append(s.links, l)
	return nil
}

// deliver applies what the providers of the links have committed by now. A link that stops does not hold up
// the others.
func (s *settlement) deliver(ctx context.Context) error {
	for _, l := range s.links {
		report, err := replay.ReplayBacklog(ctx, l.session, l.backlog, l.gap, func(ctx context.Context, from topology.LSN) (*wal.Stream, error) {
			stream, err := s.next(ctx, l.To, l.sub, from)
			return stream, s.Wrap(l.From, err)
		})
		s.applied += report.Applied
		s.conflicts.Merge(report.Conflicts)
		if l.stopped = s.Wrap(l.To, err); passing(ctx, l.stopped) {
			return l.stopped
		}
	}
	return s.stopped()
}

// stopped is the error of the first link that has one.
func (s *settlement) stopped() (err error) {
	for _, l := range s.links {
		err = cmp.Or(err, l.stopped)
	}
	return err
}

// handBack marks the rows that are not compared, and then lets the subscriptions go on.
func (s *settlement) handBack(ctx context.Context) error {
	s.uncompared = append(s.uncompared, s.referee.Fresh()...)
	for _, set := range s.uncompared {
		if err := MarkUnsent(ctx, s.Engine, []string{s.links[0].To}, s.links[0].From, set); err != nil {
			return err
		}
	}
	for _, l := range s.links {
		if l.backlog.Read < l.session.Progress() { // what an earlier run has applied could not be read again
			if err := s.Engine.Owe(ctx, l.To, l.From, l.From); err != nil {
				return err
			}
		}
		if err := l.session.Leave(ctx); err != nil {
			return s.Wrap(l.To, err)
		}
		if err := s.Engine.HandBack(ctx, l.To, l.sub); err != nil {
			return err
		}
	}
	return nil
}

func (s *settlement) closeSessions(ctx context.Context) {
	for _, l := range s.links {
		_ = l.session.Close(context.WithoutCancel(ctx))
	}
}

func (s *settlement) result() executor.Result {
	said := fmt.Sprintf("%d transactions applied on %d links, %d conflicts; %d rows compared, %d repaired",
		s.applied, len(s.links), s.conflicts.Total(), s.compared, s.repaired)
	if len(s.uncompared) > 0 {
		said += fmt.Sprintf("; NOT COMPARED yet: rows of %s and perhaps other tables, which the agents compare next", s.uncompared[0].Table)
	}
	return executor.Result{Evidence: said, Conflicts: &s.conflicts, Figures: map[string]int64{
		executor.FigureTransactions: s.applied, executor.FigureConflicts: s.conflicts.Total(),
		executor.FigureCompared: s.compared, executor.FigureRepaired: s.repaired,
	}}
}
