package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/server/access"
	"healer/internal/primary/ladder"
	"healer/internal/rules/quorum"
	"healer/internal/workflow/schemachange"
	"healer/internal/workflow/step"
	"healer/internal/workflow/wait"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/mark"
	"healer/topology"
)

const (
	// unconfirmedFor is how long a commit that no node can confirm may hold up the rebuild.
	unconfirmedFor = time.Second
	// followWithin is how long the other nodes get to show that they follow the source.
	followWithin = 3 * time.Second
)

// replacing is the rebuild by which agents give the primary's schema and rows to a node that cannot follow it. The other nodes may
// have stopped at the same transaction, so it waits for nothing that the source sends to them.
type replacing struct {
	*filling
	// loaded is the source's schema as the node has got it.
	loaded dump
	// undo and redo, if not nil, return what else to run before and after the dump, in its transaction.
	undo, redo func(context.Context) ([]part, error)
	// final has the results of finalProgress.
	final map[string]topology.LSN
}

func newReplacing(f *filling) *replacing {
	r := &replacing{filling: f, final: map[string]topology.LSN{}}
	f.among, f.snapshotted = []string{f.source, f.node}, r.schemaUnchanged
	f.waiting.Nodes, f.waiting.GiveUp = f.among, wait.Servers(f.Servers, f.among)
	return r
}

// Handlers implements step.Workflow.
func (r *replacing) Handlers() map[planner.StepKind]executor.Handler {
	all := r.filling.Handlers()
	all[planner.StepCheck] = plain(func(ctx context.Context) error { return inOrder(ctx, r.detach, r.replan, r.check) })
	all[planner.StepStop] = plain(r.stopConfirming)
	all[planner.StepClear] = plain(r.dropSlots)
	all[planner.StepSchema] = plain(r.takeSchema)
	all[planner.StepRelease] = plain(func(ctx context.Context) error { return inOrder(ctx, r.leaveOut, r.release) })
	for kind, h := range all {
		all[kind] = step.Checked(h.Check, r.guarded(h.Apply))
	}
	return all
}

func (r *replacing) takeSchema(ctx context.Context) error {
	return inOrder(ctx, r.replaceSchema, r.forgetSchemaWork, r.emptyTables, r.bringSettings, r.nameLackingGrants,
		r.admitToJournal, r.rights)
}

// forgetSchemaWork removes the marks of unfinished schema changes, because their tables are gone.
func (r *replacing) forgetSchemaWork(ctx context.Context) error {
	server := r.Servers[r.node]
	marks, err := agreed.Marks(ctx, server)
	for _, m := range marks {
		err = errors.Join(err, r.Engine.ForgetMark(ctx, r.node, m.Peer, m.Name(server.Database())))
	}
	return err
}

// guarded keeps commits that wait for confirmation from blocking a step. If the node turns out not to follow its new copy either,
// it disables the node's subscriptions, so that the next run takes a later snapshot.
func (r *replacing) guarded(apply step.Apply) step.Apply {
	return func(ctx context.Context, p planner.Plan, s planner.Step) (executor.Result, error) {
		watching, stop := context.WithCancelCause(ctx)
		var watcher sync.WaitGroup
		needed := quorum.Parse(r.state(r.source).StandbyNames).Needed
		if needed > 0 {
			watcher.Go(func() { stop(r.endUnconfirmed(watching, needed)) })
		}
		res, err := apply(watching, p, s)
		if err != nil && watching.Err() != nil {
			err = context.Cause(watching)
		}
		stop(nil)
		watcher.Wait()
		if s.Kind != planner.StepCheck && postgres.Is(err, string(planner.ApplyFails), "diverged") {
			err = errors.Join(err, inOrder(ctx, r.observe, r.stop))
		}
		return res, err
	}
}

// endUnconfirmed ends the source's sessions whose commits wait while too few nodes are connected to confirm them. They keep their
// locks, and no snapshot can be exported before they end. Their clients are not told "committed".
// It returns when ctx ends, or if Healer's role may not end a session.
func (r *replacing) endUnconfirmed(ctx context.Context, needed int) error {
	source := r.Servers[r.source]
	for {
		before, _ := access.HiddenCommits(ctx, source) // after an error, the next turn tries again
		if err := postgres.Pause(ctx, unconfirmedFor); err != nil {
			return err
		}
		waiting, _ := access.StillHidden(ctx, source, before)
		if received, err := access.QuorumReceived(ctx, source, needed); err != nil || received != 0 || len(waiting) == 0 {
			continue
		}
		r.waiter.Log.Warn("terminated sessions that waited for synchronous replication, because no node can confirm their commits until the rebuild ends",
			"node", r.source, "sessions", len(waiting))
		if err := access.EndTransactions(ctx, source, r.source, waiting); postgres.Is(err, access.CodeSessionsRemain) {
			return err
		}
	}
}

// check fails unless the node has nothing of its own, and can take the source's schema and rows. It changes nothing.
func (r *replacing) check(ctx context.Context) error {
	if err := inOrder(ctx, r.links, r.rights); err != nil {
		return err
	}
	if ladder.Begun(r.seen, r.node) {
		return r.rowsLoadable(ctx)
	}
	if ladder.Begun(r.Observation, r.node) || r.Fill.UnlessMoved && r.applied(r.Observation) != r.applied(r.seen) {
		return codes.New("not_parted").Conflict().Errorf("the rebuild was cancelled, "+
			"because replication to %s from %s has resumed; no action is needed", r.node, r.source)
	}
	var outgoing []engine.Pair
	for _, p := range r.peers {
		outgoing = append(outgoing, engine.Pair{From: r.node, To: p})
	}
	if err := r.barrier(ctx, outgoing); err != nil {
		return err
	}
	return inOrder(ctx, r.sourceComplete, r.noLocalObjects, r.noLocalRows, r.rehearseReplacing, r.rowsLoadable)
}

// sourceComplete fails if the source is itself in the middle of a schema change that came from another node, as it can be after a
// failover. The node may then have rows or values that the source lacks.
func (r *replacing) sourceComplete(ctx context.Context) error {
	marks, err := agreed.Marks(ctx, r.Servers[r.source])
	if err != nil || !slices.ContainsFunc(marks, func(m mark.Schema) bool { return m.Peer == r.node }) {
		return err
	}
	return codes.New("not_empty").On(r.node).Remedy("run healer schema sync to see what stops that migration").
		Errorf("cannot rebuild this node yet: the primary %s has not finished applying a migration, "+
			"and cannot receive this node's rows until it has; a rebuild would erase them", r.source)
}

// applied is the node's progress for the source.
func (r *replacing) applied(obs topology.Observation) topology.LSN {
	n, _ := obs.Node(r.node)
	sub, _ := n.From(r.source)
	return sub.Progress
}

func (r *replacing) noLocalObjects(ctx context.Context) error {
	if len(r.Config.Schema.Local) == 0 {
		return nil
	}
	all, err := schemachange.Read(ctx, r.Servers[r.node], nil, nil)
	if err != nil || len(all.Without(r.Config.Schema.Local).Objects) == len(all.Objects) {
		return err
	}
	return r.wouldLose("the objects listed in schema.local")
}

// localTablesSQL selects the tables whose rows come from no subscription. Unlogged ones are left out: a crash empties them too.
const localTablesSQL = presentSQL + ` AND c.oid >= 16384 AND c.relkind = 'r' AND c.relpersistence = 'p' AND NOT ` + ofExtension + ` AND NOT ` + ofHealer + `
	AND NOT EXISTS (SELECT FROM pg_subscription_rel WHERE srrelid = ANY (c.oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid))))`

func (r *replacing) noLocalRows(ctx context.Context) error {
	var local []topology.TableName
	if err := r.Servers[r.node].JSON(ctx, &local, localTablesSQL); err != nil {
		return err
	}
	for _, t := range local {
		err := r.withoutRows(ctx, []topology.TableName{t})
		if postgres.Is(err, "not_empty") {
			return r.wouldLose(fmt.Sprintf("the rows of %s, which is not replicated", t))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *replacing) wouldLose(what string) error {
	return codes.New("not_empty").On(r.node).
		Remedyf("fix the cause of the replication error on %s; or back up the data that only this node has, "+
			"and drop it there after SET healer.record_ddl = off", r.node).
		Errorf("a rebuild would destroy %s", what)
}

// othersStopped reports whether a node is being replaced, and the source's other subscribers do not follow it either. It asks once.
func (r *run) othersStopped(ctx context.Context) bool {
	if r.Fill.Replace && r.stoppedToo == nil {
		ctx, cancel := context.WithTimeout(ctx, followWithin)
		defer cancel()
		links := slices.DeleteFunc(r.group(r.peers...).Links, func(p engine.Pair) bool { return p.From != r.source })
		r.stoppedToo = new(r.Engine.Barrier(ctx, links) != nil)
	}
	return r.Fill.Replace && *r.stoppedToo
}
