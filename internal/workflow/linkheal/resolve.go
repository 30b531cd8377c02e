package linkheal

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/db"
	"healer/internal/data/server/wal"
	"healer/internal/data/unique/duplicate"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// attempt is one try to heal the links that duplicates have stopped. All that another attempt needs
// is on the servers: a link stays marked, and its slot keeps the backlog, until it is handed back.
type attempt struct {
	*step.Nodes
	engine     Engine
	resolver   *Resolver
	options    Options
	duplicates *duplicate.Settlement
	marked     *marked
	links      []*takenLink
	// unsettled is why marked duplicates are left to another attempt.
	unsettled error
	// uncompared are contested rows that are left to a pending comparison.
	uncompared []bykey.RowSet

	applied, compared, repaired int64
	conflicts                   topology.ConflictLog
}

// takenLink is a link whose transactions the attempt applies.
type takenLink struct {
	engine.Pair
	sub     topology.Subscription
	mark    topology.Takeover
	gap     replay.Gap
	session *apply.Session
	backlog *duplicate.Backlog
	// stopped is what only a person can remove.
	stopped error
}

// held reports whether the link stays taken over at its question. The rest of its backlog may change rows that were left
// out. An apply worker would take the subscriber's rows for these, and so would an attempt that does not read the log from
// the mark on. The mark of a migration is not kept, because healer link heal could not answer its question.
func (l *takenLink) held() bool {
	return Undecided(l.stopped) && l.mark.Cause == topology.CauseDuplicateKey && l.session.Progress() > l.mark.From && duplicate.SetsAside(l.backlog)
}

// Resolve applies the backlogs of the links, decides the duplicates in them, compares these rows on the nodes, and hands
// the links back to their subscriptions. It settles the marked duplicates too, and fails for these only if it is given
// no link. If another session is at it, the error is of class Conflict.
func (r *Resolver) Resolve(ctx context.Context, links []Stopped, o Options) (executor.Result, error) {
	now, err := r.nodes.Now(ctx)
	if err != nil {
		return executor.Result{}, err
	}
	s := &attempt{Nodes: now, engine: r.engine, resolver: r, options: o.among(now, links)}
	peers, err := s.Peers(ctx, s.options.Nodes)
	defer step.ClosePeers(ctx, peers)
	if err != nil { // another plan does without that node
		return executor.Result{}, &topology.Fault{Class: topology.Conflict, Code: "node_unreachable", Err: err}
	}
	defer s.closeSessions(ctx)
	if s.duplicates, err = duplicate.Begin(ctx, peers, o.rules(now)); err == nil {
		s.marked = newMarked(r.engine, now, peers, s.duplicates)
		err = s.heal(ctx, links)
	}
	return s.result(), postgres.Wrap("", err)
}

// heal leaves the links taken over after an error that may pass. After any other they are handed back, unless
// they are held, and stop again where a person has to act.
func (s *attempt) heal(ctx context.Context, links []Stopped) error {
	var refused error
	for _, f := range links {
		err := s.takeOver(ctx, f.Pair, f.Subscription)
		if transient(ctx, err) {
			return err
		}
		refused = cmp.Or(refused, err)
	}
	if len(links) > 0 && len(s.links) == 0 {
		return refused
	}
	if err := s.confirm(ctx); err != nil {
		return err
	}
	if err := s.handBack(ctx); err != nil {
		return err
	}
	if err := s.marked.end(ctx, s.uncompared); err != nil || len(links) > 0 {
		return cmp.Or(refused, s.stopped(), err)
	}
	if s.marked.unfinished {
		s.unsettled = cmp.Or[error](s.unsettled, topology.Faultf(topology.Conflict, "unsettled", "clients keep writing the rows of duplicates, or their children"))
	}
	return cmp.Or(s.marked.refused, s.unsettled)
}

// transient reports whether err is one after which another attempt goes on.
func transient(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || topology.ClassOf(err) != topology.Permanent)
}

// takeOver stops the worker of a link, and takes its replication origin.
func (s *attempt) takeOver(ctx context.Context, pair engine.Pair, subscription string) error {
	n, err := s.Observed(pair.To)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(n.Subscriptions, func(sub topology.Subscription) bool { return sub.Name == subscription })
	if at < 0 {
		return topology.Faultf(topology.Conflict, "no_subscription", "%s has no subscription %s any more", n.Name, subscription)
	}
	provider, err := s.Observed(pair.From)
	if err != nil {
		return err
	}
	l := &takenLink{Pair: pair, sub: n.Subscriptions[at], gap: replay.Gap{Origin: pair.From, Authors: provider.Authors()}}
	l.sub.Provider = pair.From
	if l.gap.Tables, err = s.engine.Replayable(ctx, n.Name, l.sub); err != nil {
		return err
	}
	if l.mark, err = s.engine.TakeOver(ctx, n.Name, l.sub, s.options.cause()); err != nil {
		return err
	}
	if !s.options.adopts(l.mark.Cause) {
		return topology.Faultf(topology.Conflict, "lock_held", "another plan heals the link from %s to %s", pair.From, pair.To)
	}
	conn, err := s.Session(ctx, n.Name)
	if err != nil {
		return err
	}
	target := s.Repair.Target(n, pair.From, l.sub, conflict.LastUpdateWins)
	target.Settling = true
	if l.session, err = apply.NewSession(ctx, conn, target); err != nil {
		return postgres.Wrap(n.Name, err)
	}
	l.backlog = s.duplicates.Backlog(pair.From, pair.To, l.mark.From)
	s.links = append(s.links, l)
	if !s.options.Migrated {
		return nil
	}
	catalog, err := s.Session(ctx, pair.From)
	if err != nil {
		return err
	}
	l.gap.Migrated, l.gap.Books, l.gap.Dropping = true, &replay.Books{Conn: catalog}, s.options.Dropping
	return postgres.Wrap(pair.From, db.Configure(ctx, catalog, db.TextSettings()))
}

// deliver applies what the providers of the links have committed by now. A link that stops does not hold up
// the others.
func (s *attempt) deliver(ctx context.Context) error {
	for _, l := range s.links {
		report, err := replay.ReplayBacklog(ctx, l.session, l.backlog, l.gap, func(ctx context.Context, from topology.LSN) (*wal.Stream, error) {
			stream, err := s.resolver.Next(ctx, l.To, l.sub, from)
			return stream, postgres.Wrap(l.From, err)
		})
		s.applied += report.Applied
		s.conflicts.Merge(report.Conflicts)
		if l.stopped = postgres.Wrap(l.To, err); transient(ctx, l.stopped) {
			return l.stopped
		}
	}
	return s.stopped()
}

// stopped is the error of the first link that has one.
func (s *attempt) stopped() (err error) {
	for _, l := range s.links {
		err = cmp.Or(err, l.stopped)
	}
	return err
}

// handBack marks the rows that are not compared, and then lets the subscriptions go on.
func (s *attempt) handBack(ctx context.Context) error {
	s.uncompared = append(s.uncompared, s.duplicates.Fresh()...)
	pairs := s.pairs()
	if len(s.links) > 0 {
		pairs = []engine.Pair{s.links[0].Pair}
	}
	for _, set := range s.uncompared {
		if len(pairs) == 0 {
			break
		}
		if err := step.MarkForComparison(ctx, s.engine, []string{pairs[0].To}, pairs[0].From, set); err != nil {
			return err
		}
	}
	for _, l := range s.links {
		if l.backlog.Read < l.session.Progress() { // what an earlier run has applied could not be read again
			if err := s.engine.Owe(ctx, l.To, l.From, l.From); err != nil {
				return err
			}
		}
		if err := s.markAsked(ctx, l); err != nil {
			return err
		}
		if err := l.session.Leave(ctx); err != nil {
			return postgres.Wrap(l.To, err)
		}
		if l.held() {
			continue
		}
		if err := s.engine.HandBack(ctx, l.To, l.sub); err != nil {
			return err
		}
	}
	return nil
}

// markAsked records whether a link stays stopped at a question: it takes a while until its worker is found to fail again.
func (s *attempt) markAsked(ctx context.Context, l *takenLink) error {
	var at topology.LSN
	if Undecided(l.stopped) {
		at = l.session.Progress() + 1
	}
	if at == l.sub.Asked {
		return nil
	}
	return s.engine.MarkAsked(ctx, l.To, l.sub, at)
}

func (s *attempt) closeSessions(ctx context.Context) {
	for _, l := range s.links {
		_ = l.session.Close(context.WithoutCancel(ctx))
		if l.gap.Books != nil {
			postgres.Hangup(l.gap.Books.Conn)
		}
	}
}

func (s *attempt) result() executor.Result {
	said := fmt.Sprintf("%d transactions applied on %d links, %d conflicts; %d rows compared, %d repaired",
		s.applied, len(s.links), s.conflicts.Total(), s.compared, s.repaired)
	if m := s.marked; m != nil && m.written > 0 {
		said += fmt.Sprintf("; %d duplicates merged, %d rows written for that", len(m.merged), m.written)
	}
	if len(s.uncompared) > 0 {
		said += fmt.Sprintf("; NOT COMPARED yet: rows of %s and perhaps other tables, which the agents compare next", s.uncompared[0].Table)
	}
	return executor.Result{Evidence: said, Conflicts: &s.conflicts, Figures: map[string]int64{
		executor.FigureTransactions: s.applied, executor.FigureConflicts: s.conflicts.Total(),
		executor.FigureCompared: s.compared, executor.FigureRepaired: s.repaired,
	}}
}
