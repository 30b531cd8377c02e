package rejoin

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/carry/tail"
	"healer/internal/data/compare/conflict"
	"healer/internal/data/server/access"
	"healer/internal/data/server/wal"
	"healer/internal/primary"
	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// A tail is the transactions that a deposed node had committed but not sent. All work on it happens while the node is still
// fenced, that is, while the other nodes' subscriptions to it are disabled. That keeps the tail away from apply workers and
// comparisons, and preserves the slots from which it can be decoded again. So after any failure, the next run can continue from
// the tail marks: records on the node's server of which transactions are left out.

// maxExtensions is how often one run of the plan continues with a tail that has grown in the meantime.
const maxExtensions = 3

// passTail decides about the returned node's tail if necessary, and advances a reader past it. It returns a
// description of the decision.
func (r *Run) passTail(ctx context.Context, p planner.Plan, reader string) (said string, err error) {
	r.delivering.Lock()
	defer r.delivering.Unlock()
	marks, err := r.tailMarks(ctx, p.Node)
	if err != nil {
		return "", err
	}
	obs, err := r.depose(ctx, p.Node)
	if err != nil {
		return "", err
	}
	unfinished := len(marks) > 0 && !marks[len(marks)-1].undone
	if unfinished && overruled(obs, p.Node) {
		return "the unsent transactions of " + p.Node + " are kept after all, because an operator has chosen to continue with them", r.keepTail(ctx, p.Node, reader, marks)
	}
	if unfinished || undecided(obs, p.Node, marks) && !followed(obs, p.Node) {
		t := &tailAttempt{Run: r, plan: p, marks: marks}
		err := t.process(ctx)
		said, marks = t.evidence(), t.marks
		if err != nil {
			return said, err
		}
	}
	r.tailPassed = true
	err = r.advanceReader(ctx, reader, p.Node, marks)
	if cannotApply(ctx, err) && !slices.ContainsFunc(marks, tailMark.leavesOut) {
		r.Log.Warn("the subscription applies the rest of the returned node's transactions", "node", reader, "error", err)
		err = r.engine.Owe(ctx, reader, p.Node, p.Node)
	}
	return said, err
}

// cannotApply reports whether advanceReader has met a transaction at which it would fail again, as a recovery may have.
func cannotApply(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && topology.ClassOf(err) == topology.Permanent
}

// depose marks a writer that is back before the agents have done so, and returns a new observation.
func (r *Run) depose(ctx context.Context, node string) (topology.Observation, error) {
	obs, err := r.waiter.Refresh(ctx)
	marks := primary.Depose(obs, node, r.Terms.Quorum)
	if err != nil || len(marks) == 0 || r.tailPassed {
		return obs, err
	}
	for _, m := range marks {
		on := r.Servers[m.On]
		name := mark.OwedRowsOf(on.Database(), node, node) + m.Rows
		if _, err := on.MarkFirst(ctx, name, name); err != nil {
			return obs, err
		}
	}
	return r.waiter.Refresh(ctx)
}

// keepTail withdraws the last decision about the node's tail, which no reader has passed yet. Some rows may have been restored
// already, so all are compared afterwards.
func (r *Run) keepTail(ctx context.Context, node, reader string, marks []tailMark) error {
	last := len(marks) - 1
	if err := r.engine.Owe(ctx, reader, node, node); err != nil {
		return err
	}
	if err := r.replaceTailMarks(ctx, node, marks[last:]); err != nil {
		return err
	}
	return r.advanceReader(ctx, reader, node, marks[:last])
}

// undecided reports whether the node was deposed again after the last decision about its tail. LSNs are enough to tell: a
// decision extends beyond the end of the node's term as the primary that it concerns, and every reader passes that point before
// it receives anything from a later term.
func undecided(obs topology.Observation, node string, marks []tailMark) bool {
	return slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool {
		return slices.ContainsFunc(n.OwedTo(node), func(o topology.Owed) bool {
			d, deposed := term.ParseDeposed(o)
			return deposed && (len(marks) == 0 || marks[len(marks)-1].Until <= d.End)
		})
	})
}

// advanceReader applies the kept transactions on a reader, and advances its replication origin past those that
// have been undone.
func (r *Run) advanceReader(ctx context.Context, reader, node string, marks []tailMark) error {
	n, sub, err := r.Subscription(reader, node)
	if err != nil || len(marks) == 0 || sub.Progress >= marks[len(marks)-1].Until {
		return err
	}
	return r.inSession(ctx, n, sub, func(s *apply.Session) (err error) {
		for _, m := range marks {
			if err == nil && s.Progress() < m.From {
				err = r.Links.ApplyUntil(ctx, s, sub, s.Progress(), m.From)
			}
			to := m.From
			if m.undone {
				to = m.Until
			}
			if err == nil && s.Progress() < to {
				err = s.Reach(ctx, to)
			}
		}
		return err
	})
}

// inSession calls do in an apply session that holds the subscription's replication origin, and releases the origin afterwards.
func (r *Run) inSession(ctx context.Context, n topology.NodeState, sub topology.Subscription, do func(*apply.Session) error) error {
	s, err := r.Links.Session(ctx, n, sub)
	if err != nil {
		return err
	}
	defer func() { _ = s.Close(context.WithoutCancel(ctx)) }()
	err = do(s)
	if err == nil {
		err = s.Leave(ctx)
	}
	return postgres.Wrap(n.Name, err)
}

// tailAttempt is one attempt to decide about a tail and carry out the decision.
type tailAttempt struct {
	*Run
	plan planner.Plan
	// marks are the node's tail marks. Once this tail is decided, the last of them is its mark.
	marks []tailMark
	// readers are the nodes that are fenced off from the deposed primary. source is the reader whose rows are authoritative,
	// and sub its subscription to that node.
	readers []topology.NodeState
	source  topology.NodeState
	sub     topology.Subscription
	log     tail.Log

	// decided is set if this attempt has made the decision.
	decided  bool
	applied  tail.Applied
	leftOut  tail.Count
	restored int64
}

func (t *tailAttempt) last() tailMark { return t.marks[len(t.marks)-1] }

func (t *tailAttempt) process(ctx context.Context) (err error) {
	if err := t.open(ctx); err != nil {
		return err
	}
	defer postgres.Hangup(t.log.Conn)
	if err := t.closeToWriters(ctx); err != nil {
		return err
	}
	t.decided = len(t.marks) == 0 || t.last().undone
	if t.decided {
		if err := t.decide(ctx); err != nil {
			return err
		}
	}
	for _, n := range t.readers {
		err := t.advanceReader(ctx, n.Name, t.plan.Node, t.marks)
		needed := n.Name == t.source.Name && t.last().leavesOut()
		if cannotApply(ctx, err) && !needed {
			continue // it concerns only that reader's own step
		}
		if err != nil {
			return err
		}
	}
	for range maxExtensions {
		if err := t.undoTail(ctx); err != nil {
			return err
		}
		grown, err := t.extend(ctx)
		if err != nil {
			return err
		}
		if !grown {
			return t.replaceMark(ctx, tailMark{Span: t.last().Span, undone: true})
		}
	}
	return codes.New(string(planner.ComparisonWaits)).On(t.plan.Node).Conflict().
		Remedyf("end the sessions that write on %s", t.plan.Node).
		Errorf("clients are still writing on %s, which is no longer the primary, so it cannot rejoin yet", t.plan.Node)
}

// closeToWriters ends the transactions that have written on the node, after making it read-only if only the primary may be written.
func (t *tailAttempt) closeToWriters(ctx context.Context) error {
	if t.Terms.OneWriter {
		if err := t.Terms.ReadOnly(ctx, t.plan.Node); err != nil {
			return err
		}
	}
	return access.EndWriters(ctx, t.Servers[t.plan.Node], t.plan.Node)
}

// tailEnds returns the end of the node's WAL, once no session is left whose commit lies before it. Such a session would keep the
// locks on its rows, and would report success to its client as soon as a reader has skipped the commit.
func (t *tailAttempt) tailEnds(ctx context.Context) (topology.LSN, error) {
	end, err := t.engine.Flush(ctx, t.plan.Node)
	if err != nil {
		return 0, err
	}
	return end, access.EndWriters(ctx, t.Servers[t.plan.Node], t.plan.Node)
}

// open chooses the source, and connects to the node.
func (t *tailAttempt) open(ctx context.Context) (err error) {
	obs, node := t.Observation(), t.plan.Node
	var names []string
	for _, n := range obs.Nodes {
		if _, stopped := stoppedByFence(n, node); stopped && !n.InRecovery {
			t.readers, names = append(t.readers, n), append(names, n.Name)
		}
	}
	// A fenced node cannot be the source: its rows include unsent transactions of its own, which may yet be undone.
	source := t.Terms.sourceAmong(names, t.FencedOff(obs.Names()), obs)
	if source == "" {
		return noSource(obs, node)
	}
	t.source, _ = obs.Node(source)
	t.sub, _ = t.source.From(node)
	reader := t.withWholeTail()
	sub, _ := reader.From(node)
	t.log, err = t.openLog(ctx, reader.Name, sub)
	return err
}

// withWholeTail returns the reader through whose slot the tail is decoded. With one writer, a reader's slot may be past a part of the
// tail that a recovery has withdrawn from it.
func (t *tailAttempt) withWholeTail() topology.NodeState {
	deposed, _ := t.Observation().Node(t.plan.Node)
	best := t.source
	for _, n := range t.readers {
		its, there := deposed.Slot(topology.SlotMesh, n.Name, "")
		least, _ := deposed.Slot(topology.SlotMesh, best.Name, "")
		if t.Terms.OneWriter && there && least.Confirmed > max(its.Confirmed, t.sub.Progress) {
			best = n
		}
	}
	return best
}

// openLog gives access to the WAL that a reader's subscription reads. The caller must close the Log's session.
func (r *Run) openLog(ctx context.Context, reader string, sub topology.Subscription) (tail.Log, error) {
	node := sub.Provider
	conn, err := r.Session(ctx, node)
	if err != nil {
		return tail.Log{}, err
	}
	if err := db.Configure(ctx, conn, db.TextSettings()); err != nil {
		postgres.Hangup(conn)
		return tail.Log{}, postgres.Wrap(node, err)
	}
	return tail.Log{Node: node, Conn: conn, Open: func(ctx context.Context, from, until topology.LSN) (*wal.Stream, error) {
		stream, err := r.Links.NextUntil(ctx, reader, sub, from, until)
		return stream, postgres.Wrap(node, err)
	}}, nil
}

// decide applies on the source the transactions that can be kept, saves the rest, and then records the decision
// in a mark. If the run is killed before the mark, the source is simply ahead of the other readers, and what it
// has applied is no longer part of the tail.
func (t *tailAttempt) decide(ctx context.Context) (err error) {
	m := tailMark{Span: tail.Span{From: tailBegins(t.Observation(), t.plan.Node)}}
	if len(t.marks) > 0 {
		m.From = max(m.From, t.last().Until)
	}
	m.Until, err = t.tailEnds(ctx)
	if err != nil {
		return err
	}
	switch {
	case t.Terms.OneWriter:
		t.applied.Obstacle = conflict.OneWriter
	case quorum.Received(t.Terms.Quorum, t.plan.Node, t.Observation()):
		t.applied.Obstacle = conflict.Unacknowledged
	default:
		m.From, err = t.apply(ctx, m.Span)
		if err != nil {
			return err
		}
	}
	if t.applied.Obstacle != "" {
		if err := t.save(ctx, m.Span); err != nil {
			return err
		}
	}
	if t.leftOut.Changes == 0 {
		m.From = m.Until
	}
	t.marks = append(t.marks, m)
	return t.replaceTailMarks(ctx, t.plan.Node, nil, m)
}

// apply applies transactions of the tail on the source until one cannot be kept, and returns the LSN where the rest begins.
func (t *tailAttempt) apply(ctx context.Context, span tail.Span) (cut topology.LSN, _ error) {
	earlier := append(slices.Clone(t.marks), tailMark{Span: tail.Span{From: span.From, Until: span.From}})
	if err := t.advanceReader(ctx, t.source.Name, t.plan.Node, earlier); err != nil {
		return 0, err
	}
	since, err := t.since(ctx)
	if err != nil && (ctx.Err() != nil || topology.ClassOf(err) != topology.Permanent) { // another attempt may read it
		return 0, err
	}
	if err != nil {
		t.applied.Obstacle = conflict.Obstacle(fmt.Sprintf("%s: %v", conflict.Unexplored, err))
		return span.From, nil
	}
	tables, err := t.engine.Tables(ctx, t.source.Name, t.sub)
	if err == nil {
		err = t.waiter.Barrier(t.waitOptions(t.plan), t.linksTo(t.source.Name))(ctx)
	}
	if err != nil {
		return 0, err
	}
	err = t.inSession(ctx, t.source, t.sub, func(s *apply.Session) (err error) {
		t.applied, err = t.log.Apply(ctx, s, conflict.Tail{Node: t.plan.Node, Since: since}, tables, span.Until)
		cut = s.Progress()
		return err
	})
	return cut, err
}

// since returns the value for conflict.Tail.Since: the time at which the node's backlog begins, on the readers that have a record
// of that backlog.
func (t *tailAttempt) since(ctx context.Context) (int64, error) {
	since := int64(math.MaxInt64)
	for _, n := range t.readers {
		for _, o := range n.OwedTo(t.plan.Node) {
			d, deposed := term.ParseDeposed(o)
			if !deposed {
				continue
			}
			now, err := t.engine.Clock(ctx, n.Name) // later writes may not be in the WAL that is read
			if err != nil {
				return 0, err
			}
			sub, _ := n.From(t.plan.Node)
			first, err := t.Repair.Node(n, nil).History.Earliest(ctx, n.Name, d.From, func(origin string) bool {
				return origin != sub.Origin && !strings.HasPrefix(origin, mark.Prefix)
			})
			if err != nil {
				return 0, postgres.Wrap(n.Name, err)
			}
			since = min(since, first, keyset.Micros(now))
		}
	}
	if since == math.MaxInt64 {
		return 0, fmt.Errorf("the unreplicated transactions of %s are saved instead of applied, because no other node has recorded the LSN at which the failover happened", t.plan.Node)
	}
	return since, nil
}

func (t *tailAttempt) save(ctx context.Context, span tail.Span) error {
	n, err := t.log.Save(ctx, span, t.Repair)
	if err != nil {
		return postgres.Wrap(t.plan.Node, err)
	}
	if n.Changes > 0 {
		t.Log.Warn("transactions that a lost node had not sent are saved and left out", "node", t.plan.Node, "transactions", n.Transactions, "changes", n.Changes)
	}
	t.leftOut.Transactions += n.Transactions
	t.leftOut.Changes += n.Changes
	return nil
}

// extend adds to the discarded part of the tail whatever clients have committed on the node since the decision. It applies only
// with writers: primary.
func (t *tailAttempt) extend(ctx context.Context) (grown bool, _ error) {
	if !t.Terms.OneWriter {
		return false, nil
	}
	m, before := t.last(), t.leftOut
	now, err := t.tailEnds(ctx)
	if err == nil {
		err = t.save(ctx, tail.Span{From: m.Until, Until: now})
	}
	if err != nil || t.leftOut == before {
		return false, err
	}
	m.Until = now
	return true, t.replaceMark(ctx, m)
}

// replaceMark replaces the latest tailMark, the deposed node's record of what was decided about its unsent transactions, with m.
func (t *tailAttempt) replaceMark(ctx context.Context, m tailMark) error {
	old := t.last()
	t.marks[len(t.marks)-1] = m
	return t.replaceTailMarks(ctx, t.plan.Node, []tailMark{old}, m)
}

// evidence describes the outcome, for the step's report.
func (t *tailAttempt) evidence() string {
	said := fmt.Sprintf("of the transactions that %s had not sent, %d applied and %d left out", t.plan.Node, t.applied.Transactions, t.leftOut.Transactions)
	if !t.decided {
		said = fmt.Sprintf("an earlier run has decided which unsent transactions of %s are kept", t.plan.Node)
	}
	if t.leftOut.Transactions > 0 && t.applied.Obstacle != "" {
		said += fmt.Sprintf(" (saved, see healer repairs list; applying stopped because %s)", t.applied.Obstacle)
	}
	if t.restored > 0 {
		said += fmt.Sprintf("; %d rows restored from %s", t.restored, t.source.Name)
	}
	return said
}
