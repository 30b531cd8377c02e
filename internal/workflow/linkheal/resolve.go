package linkheal

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/replay"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/unique/duplicate"
	"healer/internal/sql/db"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// attempt is one try at healing the links that duplicates have stopped. Everything that a later attempt needs is on the servers:
// a link keeps its mark (the record that Healer has taken it over), and its slot retains the backlog, until it is handed back to
// its subscription.
type attempt struct {
	*step.Nodes
	engine     Engine
	resolver   *Resolver
	options    Options
	duplicates *duplicate.Settlement
	marked     *marked
	links      []*takenLink
	// unresolved is why the duplicates that are recorded on the servers are left to another attempt.
	unresolved error
	// uncompared holds the rows that may still differ, and are left to a later comparison.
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
	// stopped is the error that stops the link, and that only an operator can fix.
	stopped error
}

// held reports whether the link stays taken over while it waits for an operator's answer. The rest of its backlog may change rows
// whose INSERT was skipped. An apply worker would apply those changes to the subscriber's own rows, and so would an attempt that
// did not read the WAL from the LSN in the mark on. A link that was taken over for a migration is never held, because healer link
// heal could not answer its question.
func (l *takenLink) held() bool {
	return Undecided(l.stopped) && l.mark.Cause == topology.CauseDuplicateKey && l.session.Progress() > l.mark.From && l.setsAside()
}

func (l *takenLink) setsAside() bool { return duplicate.SetsAside(l.backlog) }

// Resolve applies the backlogs of the links, decides the duplicates in them, compares the affected rows on the nodes, and hands
// the links back to their subscriptions. It also resolves the duplicates that are recorded on the servers, but fails because of
// those only if links is empty. If another session is already doing this, the error has the class Conflict.
func (r *Resolver) Resolve(ctx context.Context, links []Stopped, o Options) (executor.Result, error) {
	res, _, err := r.resolve(ctx, links, o)
	return res, err
}

// resolve is Resolve. late is set if all the links had been healed already, and nothing else was left to do.
func (r *Resolver) resolve(ctx context.Context, links []Stopped, o Options) (_ executor.Result, late bool, _ error) {
	now, err := r.nodes.Now(ctx)
	if err != nil {
		return executor.Result{}, false, err
	}
	s := &attempt{Nodes: now, engine: r.engine, resolver: r, options: o.among(now, links)}
	peers, err := s.Peers(ctx, s.options.Nodes)
	defer step.ClosePeers(ctx, peers)
	if err != nil { // a new plan can leave out that node
		return executor.Result{}, false, codes.New("node_unreachable").Conflict().Wrap(err)
	}
	defer s.closeSessions(ctx)
	s.duplicates, err = duplicate.Begin(ctx, peers, o.rules(now))
	if err == nil {
		s.marked = newMarked(r.engine, now, peers, s.duplicates)
		err = s.heal(ctx, links)
	}
	late = err == nil && len(links) > 0 && len(s.links) == 0 && s.marked.written == 0
	return s.result(), late, postgres.Wrap("", err)
}

// heal does the work of Resolve. After a transient error the links stay taken over. After any other error they are handed
// back, unless they are held, and stop again at the change for which an operator is needed.
func (s *attempt) heal(ctx context.Context, links []Stopped) error {
	var refused error
	for _, f := range links {
		if s.healedSince(ctx, f.Pair) {
			continue
		}
		err := s.takeOver(ctx, f.Pair, f.Subscription)
		if transient(ctx, err) {
			return err
		}
		refused = cmp.Or(refused, err)
	}
	if refused != nil && len(s.links) == 0 {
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
		s.unresolved = cmp.Or[error](s.unresolved, codes.New("unsettled").Conflict().
			Errorf("rows with the same unique value are not merged yet, because clients keep writing to them or to "+
				"the rows that reference them; try again when they are idle, as agents do by themselves"))
	}
	return cmp.Or(s.marked.refused, s.unresolved)
}

// healedSince reports whether a link has got past the duplicate for which the plan was made, as it has if the plan was
// made during another attempt. Should it stop again, exchange takes it over.
func (s *attempt) healedSince(ctx context.Context, p engine.Pair) bool {
	f, _ := s.options.diagnosed.Of(p.From, p.To)
	if f.Cause.Kind != topology.CauseDuplicateKey || s.options.CompareLater {
		return false
	}
	n, err := s.Observe(ctx, p.To) // the attempt's observation is older than its lock
	if err != nil {
		return false
	}
	sub, _ := n.From(p.From)
	onlyTakenOver := f.Since.IsZero() && f.Cause.LSN == 0 // there is no duplicate to get past
	return sub.Enabled && !sub.TakenOver() && (onlyTakenOver || f.Cause.LSN < sub.Progress)
}

// transient reports whether another attempt can continue after err.
func transient(ctx context.Context, err error) bool {
	return err != nil && (ctx.Err() != nil || topology.ClassOf(err) != topology.Permanent)
}

// takeOver stops the apply worker of a link, and opens a session under its replication origin.
func (s *attempt) takeOver(ctx context.Context, pair engine.Pair, subscription string) error {
	n, err := s.Observed(pair.To)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(n.Subscriptions, func(sub topology.Subscription) bool { return sub.Name == subscription })
	if at < 0 {
		return codes.New("no_subscription").Conflict().Errorf("%s no longer has subscription %s", n.Name, subscription)
	}
	provider, err := s.Observed(pair.From)
	if err != nil {
		return err
	}
	l := &takenLink{Pair: pair, sub: n.Subscriptions[at], gap: replay.Gap{Origin: pair.From, Authors: provider.Authors()}}
	l.sub.Provider = pair.From
	l.gap.Tables, err = s.engine.Replayable(ctx, n.Name, l.sub)
	if err != nil {
		return err
	}
	l.mark, err = s.engine.TakeOver(ctx, n.Name, l.sub, s.options.cause())
	if err != nil {
		return err
	}
	if !s.options.adopts(l.mark.Cause) {
		return codes.New("lock_held").Conflict().
			Errorf("another agent or command is already repairing the link from %s to %s", pair.From, pair.To)
	}
	conn, err := s.Session(ctx, n.Name)
	if err != nil {
		return err
	}
	target := s.Repair.Target(n, pair.From, l.sub, conflict.LastUpdateWins)
	target.Settling = true
	l.session, err = apply.NewSession(ctx, conn, target)
	if err != nil {
		return postgres.Wrap(n.Name, err)
	}
	l.backlog = s.duplicates.Backlog(pair.From, pair.To, l.mark.From)
	duplicate.WaitFor(l.backlog, s.resolver.otherLinks(n, pair.From, s.options))
	s.links = append(s.links, l)
	if !s.options.Migrated {
		return nil
	}
	catalog, err := s.Session(ctx, pair.From)
	if err != nil {
		return err
	}
	l.gap.Migrated, l.gap.Books, l.gap.Dropping = true, &replay.Books{Conn: catalog}, s.options.Dropping
	l.gap.Converted = s.options.Converted[pair.From]
	return postgres.Wrap(pair.From, db.Configure(ctx, catalog, db.TextSettings()))
}

// stopped is the error of the first link that has one.
func (s *attempt) stopped() (err error) {
	for _, l := range s.links {
		err = cmp.Or(err, l.stopped)
	}
	return err
}

// handBack records the uncompared rows on the servers for a later comparison, and then enables the subscriptions again.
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

// markAsked records whether a link stays stopped at a question, because it takes a while before its apply worker is seen to
// fail again.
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
		said += fmt.Sprintf("; %d duplicates merged by writing %d rows", len(m.combined), m.written)
	}
	if len(s.uncompared) > 0 {
		said += fmt.Sprintf("; NOT COMPARED yet: rows of %s and perhaps other tables, which the agents compare next", s.uncompared[0].Table)
	}
	return executor.Result{Evidence: said, Conflicts: &s.conflicts, Figures: map[string]int64{
		executor.FigureTransactions: s.applied, executor.FigureConflicts: s.conflicts.Total(),
		executor.FigureCompared: s.compared, executor.FigureRepaired: s.repaired,
	}}
}
