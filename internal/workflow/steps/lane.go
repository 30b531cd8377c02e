package steps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"healer/internal/data/apply"
	"healer/internal/data/keyset"
	"healer/planner"
	"healer/topology"
)

// lingering is how long a server may take to notice that this run's apply session is dead. Until
// then the lock is still ours, not another agent's.
const lingering = 15 * time.Second

// lane is what a run keeps for one laggard: the apply session, which holds the lock, and the
// touched keys. Only one step at a time uses it.
type lane struct {
	planner.Lane

	mu      sync.Mutex
	session *apply.Session
	lostAt  time.Time
	touched *keyset.Touched
	// equal is true if the gap was carried as rows, and this run has found them equal.
	equal bool
	// conflicts are those of all attempts: each transaction is applied only once.
	conflicts topology.ConflictLog
}

// laneOf finds the lane of a step in the current plan, and its state.
func (r *Run) laneOf(p planner.Plan, s planner.Step) (*lane, error) {
	for _, pl := range p.Lanes {
		if pl.Target != s.Target {
			continue
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		l, ok := r.lanes[s.Target]
		if !ok {
			l = &lane{}
			r.lanes[s.Target] = l
		}
		l.Lane = pl
		return l, nil
	}
	return nil, topology.Faultf(topology.Permanent, "lane_unknown", "the plan has no lane for %q", s.Target)
}

// acquire returns the lane's apply session, and opens it if there is none. If another agent holds
// the lock, the error is a Conflict.
func (r *Run) acquire(ctx context.Context, p planner.Plan, l *lane) (*apply.Session, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.session != nil {
		return l.session, nil
	}
	target, sub, err := r.seen(p, l.Target)
	if err != nil {
		return nil, err
	}
	resolution, err := r.resolution(ctx, p)
	if err != nil {
		return nil, err
	}
	conn, err := r.session(ctx, l.Target)
	if err != nil {
		return nil, err
	}
	session, err := apply.NewSession(ctx, conn, r.Repair.Target(target, p.Node, sub, resolution))
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return nil, l.lockFault(r.Wrap(l.Target, err))
	}
	l.session = session
	return session, nil
}

// proven makes sure that a survivor has what its progress says, before others get it or its gap
// mark is removed. PostgreSQL moves the progress even if a session ends right before COMMIT and the
// transaction aborts. If another survivor has the transaction, it is carried again. If its source
// is gone, only the node itself can tell.
func (r *Run) proven(ctx context.Context, p planner.Plan, node string) error {
	state, sub, err := r.seen(p, node)
	if err != nil || !r.doubtful(p, node) {
		return err
	}
	conn, err := r.session(ctx, node)
	if err != nil {
		return err
	}
	session, err := apply.NewSession(ctx, conn, r.Repair.Target(state, p.Node, sub, r.Conflicts))
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return r.Wrap(node, err)
	}
	defer func() { _ = session.Close(context.WithoutCancel(ctx)) }()
	ok, err := session.Proven(ctx)
	if err != nil || ok {
		return r.Wrap(node, err)
	}
	return &topology.Fault{
		Class: topology.Permanent, Code: "progress_unproven", Node: node,
		Hint: "start the node from which the gap was carried: it has the transaction",
		Err: fmt.Errorf("a recovery of %s broke off on %s, and no other survivor has transaction %s: it is not known whether it was committed",
			p.Node, node, session.Progress()),
	}
}

// doubtful reports whether an unfinished recovery has carried transactions to the node, and no
// other survivor has them for certain.
func (r *Run) doubtful(p planner.Plan, node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	carried := func(name string) (topology.LSN, bool) {
		n, _ := r.obs.Node(name)
		sub, _ := n.From(p.Node)
		gap, marked := n.GapOf(p.Node)
		return sub.Progress, marked && sub.Progress > gap.From
	}
	at, ok := carried(node)
	if !ok {
		return false
	}
	return !slices.ContainsFunc(p.Survivors, func(other string) bool {
		theirs, ok := carried(other)
		return !ok && theirs >= at
	})
}

// lockFault tells another agent's lock from that of the session that this run has lost.
func (l *lane) lockFault(err error) error {
	if topology.ClassOf(err) != topology.Conflict || l.lostAt.IsZero() || time.Since(l.lostAt) > lingering {
		return err
	}
	return &topology.Fault{
		Class: topology.Transient, Code: "lock_lingers", Node: l.Target,
		Err: fmt.Errorf("the lost apply session still holds its lock: %w", err),
	}
}

// addConflicts adds the conflicts of an attempt and returns those of all.
func (l *lane) addConflicts(c topology.ConflictLog) *topology.ConflictLog {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conflicts.Merge(c)
	all := l.conflicts.First(topology.ListedConflicts)
	return &all
}

// broken closes the session after an error that may have ended it. The next attempt opens a new one
// and continues from its progress.
func (l *lane) broken(ctx context.Context) {
	_ = l.drop(ctx)
	l.mu.Lock()
	l.lostAt = time.Now()
	l.mu.Unlock()
}

// setTouched replaces the keys that a replay has touched.
func (l *lane) setTouched(keys *keyset.Touched) error {
	l.mu.Lock()
	old := l.touched
	l.touched = keys
	l.mu.Unlock()
	return old.Close()
}

// drop ends the session if there is one.
func (l *lane) drop(ctx context.Context) error {
	l.mu.Lock()
	session := l.session
	l.session = nil
	l.mu.Unlock()
	if session == nil {
		return nil
	}
	return session.Close(ctx)
}

// seen returns a survivor's state as observed behind the fences, and its subscription to the lost
// node.
func (r *Run) seen(p planner.Plan, node string) (topology.NodeState, topology.Subscription, error) {
	n, err := r.observed(node)
	if err != nil {
		return n, topology.Subscription{}, err
	}
	sub, err := subscriptionTo(n, p.Node)
	return n, sub, err
}

// observed returns a node's state in the run's observation.
func (r *Run) observed(node string) (topology.NodeState, error) {
	r.mu.Lock()
	n, ok := r.obs.Node(node)
	r.mu.Unlock()
	if !ok || !n.Reachable {
		return n, &topology.Fault{
			Class: topology.Transient, Code: "not_observed", Node: node,
			Err: errors.New("the node was not observed after the others were fenced off"),
		}
	}
	return n, nil
}

// tables are those that each survivor, and the nodes besides, replicate from the lost node. They include tables that another
// survivor receives through the same publications and that this one does not know. Either the table
// is missing here, which must be reported, or it is new, and the subscription cannot be refreshed
// while the provider is lost.
func (r *Run) tables(ctx context.Context, p planner.Plan, besides ...string) (map[string][]topology.TableName, error) {
	subs := map[string]topology.Subscription{}
	for _, node := range slices.Concat(p.Survivors, besides) {
		_, sub, err := r.seen(p, node)
		if err != nil {
			return nil, err
		}
		subs[node] = sub
	}
	return r.Engine.ReceivedBy(ctx, subs)
}
