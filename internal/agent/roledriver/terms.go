package roledriver

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/carry/apply"
	"healer/internal/primary"
	"healer/internal/primary/role"
	"healer/internal/rules/term"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// holdWithin is how long a new primary tries to disable a subscription to itself. It is short, because clients are
	// waiting.
	holdWithin = 500 * time.Millisecond
	// fenceWithin is how long it may take to disable a subscription to the old primary, after recovery.drain_timeout.
	fenceWithin = 2 * time.Second
)

// onMesh runs an action that concerns replication, sequences or marks, and passes any other on to onServer.
func (r *Driver) onMesh(ctx context.Context, a role.Action, res *role.Result) (err error) {
	switch a.Kind {
	case role.Observe:
		r.observer().ReadNow(ctx)
	case role.RecordTerm:
		err = recordTerm(ctx, r.Servers[a.Node], a.Term)
	case role.Fence:
		err = parallel.Each(a.Links, func(_ int, l primary.Link) error { return r.fence(ctx, l) })
	case role.AwaitApplied:
		err = r.Engine.Barrier(ctx, pairsOf(a.Nodes, a.Subscribers))
	case role.AwaitSchema:
		r.work.Load().InheritRoles(ctx, a.Nodes)
		if !r.work.Load().AwaitSchemas(ctx, a.Nodes) {
			err = ctx.Err()
		}
	case role.FollowSequences:
		err = r.sequences.Watch(ctx, a.Node)
	case role.TakeSequences:
		err = r.takeSequences(ctx, a.Nodes, a.Lost)
	case role.Mark:
		err = r.withoutRejoins(ctx, a.Nodes, func() { res.Nodes = r.mark(ctx, a.Marks, a.Links) })
	case role.Unmark:
		err = r.unmark(ctx, a.Marks, a.Links)
	case role.ForgetOvertaken:
		err = r.forgetOvertaken(ctx, a.Links)
	default:
		err = r.onServer(ctx, a, res)
	}
	return err
}

// recordTermSQL makes the mark $2, and drops those with the prefix $1 whose term is before $3. A later one stays,
// because an agent that has stalled may write its own late.
const recordTermSQL = `SELECT (SELECT count(pg_replication_origin_drop(roname)) FROM pg_replication_origin
		WHERE starts_with(roname, $1) AND substring(roname FROM ':([0-9]+)$')::numeric < $3::text::numeric),
	(SELECT pg_replication_origin_create($2) WHERE pg_replication_origin_oid($2) IS NULL)`

// recordTerm takes one round trip, because clients are waiting.
func recordTerm(ctx context.Context, s *postgres.Server, record term.Record) error {
	prefix := term.RecordsOf(s.Database())
	replace := postgres.Query{
		SQL: recordTermSQL, Args: []any{prefix, record.Name(s.Database()), strconv.FormatUint(record.Number, 10)},
	}
	return s.Batch(ctx, append(postgres.LockedMarks(prefix, new([]string)), replace)...)
}

func (r *Driver) fence(ctx context.Context, l primary.Link) error {
	limit := r.config().Recovery.DrainTimeout
	ctx, cancel := context.WithTimeout(ctx, limit+fenceWithin)
	defer cancel()
	// A store has what the worker has received.
	if l.Subscription.Worker != topology.WorkerNone && len(l.Subscription.Stores) == 0 {
		if _, err := r.Engine.Drain(ctx, l.Node, l.Subscription, limit); err != nil {
			return err
		}
	}
	_, err := r.Engine.Fence(ctx, l.Node, l.Subscription, r.Memory.Node(l.Subscription.Provider).Server())
	return err
}

func pairsOf(providers, subscribers []string) (pairs []engine.Pair) {
	for _, from := range providers {
		for _, to := range subscribers {
			if from != to {
				pairs = append(pairs, engine.Pair{From: from, To: to})
			}
		}
	}
	return pairs
}

func (r *Driver) takeSequences(ctx context.Context, live, lost []string) error {
	got, err := r.sequences.TakeOver(ctx, live, lost)
	if len(got.Failed) > 0 {
		r.Log.Warn("cannot advance some sequences, so they may repeat values that the previous primary generated",
			"sequences", got.Failed, "notes", got.Notes)
	}
	return err
}

// withoutRejoins calls do while it holds the locks that the rejoins of those nodes need. A server that opens no session
// cannot rejoin anyway.
func (r *Driver) withoutRejoins(ctx context.Context, nodes []string, do func()) error {
	for _, node := range nodes {
		limited, cancel := context.WithTimeout(ctx, holdWithin)
		conn, err := r.Servers[node].Session(limited)
		cancel()
		if err != nil {
			continue
		}
		defer postgres.Hangup(conn)
		if err := apply.TakeBack(ctx, conn, node); err != nil {
			return postgres.Wrap(node, err)
		}
	}
	do()
	return nil
}

// mark returns the nodes on which a mark is missing. A hold may fail: its node is then compared later.
func (r *Driver) mark(ctx context.Context, marks []primary.Mark, holds []primary.Link) (failed []string) {
	var holding sync.WaitGroup
	defer holding.Wait()
	for _, l := range holds {
		holding.Go(func() {
			limited, cancel := context.WithTimeout(ctx, holdWithin)
			defer cancel()
			_, err := r.Engine.TakeOver(limited, l.Node, l.Subscription, term.Held)
			r.Log.Info("pausing replication from this new primary to a node until that node has caught up with the "+
				"previous primary", "node", l.Node, "error", err)
		})
	}
	errs := parallel.Errors(marks, func(_ int, m primary.Mark) error {
		name := markName(r.Servers[m.On], m)
		_, err := r.Servers[m.On].MarkFirst(ctx, name, name)
		return err
	})
	for i, err := range errs {
		if err != nil {
			failed = append(failed, marks[i].On)
			r.Log.Warn("cannot record the change of primary on a server", "node", marks[i].On, "error", err)
		}
	}
	return failed
}

// unmark removes the marks first, because the order of terms cannot be proven once a hold is released.
func (r *Driver) unmark(ctx context.Context, marks []primary.Mark, holds []primary.Link) error {
	defer r.Passes.Soon()
	removed := parallel.Each(marks, func(_ int, m primary.Mark) error {
		return r.Engine.ForgetMark(ctx, m.On, m.Node, markName(r.Servers[m.On], m))
	})
	released := parallel.Each(holds, func(_ int, l primary.Link) error {
		return r.Engine.HandBack(ctx, l.Node, l.Subscription)
	})
	return errors.Join(removed, released)
}

func (r *Driver) forgetOvertaken(ctx context.Context, links []primary.Link) error {
	if err := r.work.Load().CompareKeyless(ctx); err != nil {
		return err
	}
	for _, l := range links {
		for _, name := range l.Subscription.Overtaken {
			if err := r.Engine.ForgetMark(ctx, l.Node, l.Subscription.Provider, name); err != nil {
				return err
			}
		}
	}
	return nil
}

func markName(on *postgres.Server, m primary.Mark) string {
	return mark.OwedRowsOf(on.Database(), m.Node, m.Node) + m.Rows
}
