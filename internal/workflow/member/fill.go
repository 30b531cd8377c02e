package member

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"healer/executor"
	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/transfer"
	"healer/topology"
)

// FillOptions are an operator's choices for a rebuild or a new node.
type FillOptions struct {
	// Wipe allows the node's tables to be emptied. Prepared means that the schema already exists, so pg_dump is not run. Bin
	// is the directory of pg_dump.
	Wipe, Prepared bool
	Bin            string
	// Jobs is how many tables are copied at once.
	Jobs int
	// Pause limits how long the source's subscriptions are disabled while its snapshot is taken.
	Pause time.Duration
	// Connections holds, for each node, the connection string that others use to reach it.
	Connections map[string]string
	// SharedSequences adds a node although a sequence leaves no numbers for it.
	SharedSequences bool
	// Unattended is set if agents rebuild a node because it is empty.
	Unattended bool
	// Replace is set if agents rebuild a node because it cannot follow the primary. Its schema is then replaced too.
	Replace bool
	// UnlessMoved calls that off if the node has applied another transaction since the plan was made.
	UnlessMoved bool
	// Restore is set if a Restore fills the node.
	Restore bool
}

// filling is a run of a plan that copies all rows to the node: a rebuild, or the addition of a new node.
type filling struct {
	*run
	adding
	// afterRows is the part of the schema that is created after the rows have been copied.
	afterRows string
	// userMappings are those of the latest dump.
	userMappings string
	// views are the materialized views to refresh.
	views []topology.TableName
	// login is Healer's role on the node.
	login string
	// unpublishable holds the obstacles to creating the first publication. They do not stop the other checks.
	unpublishable error
	// among are the nodes whose rows are compared after the copy; all if it is empty.
	among []string
	// snapshotted, if not nil, is called before any row of a snapshot is copied.
	snapshotted func(context.Context) error
}

// Handlers implements step.Workflow.
func (r *filling) Handlers() map[planner.StepKind]executor.Handler {
	return r.handlers(topology.BarRebuild, map[planner.StepKind]executor.Handler{
		planner.StepBar:       plain(r.barFilled),
		planner.StepCheck:     plain(func(ctx context.Context) error { return inOrder(ctx, r.replan, r.foundEmpty, r.inspect) }),
		planner.StepUnfence:   onSurvivor(r.unpaused, r.unpause),
		planner.StepStop:      plain(r.stopConfirming),
		planner.StepClear:     plain(r.clear),
		planner.StepSchema:    plain(r.schema),
		planner.StepSlots:     plain(r.makeSlots),
		planner.StepCopy:      measured(r.copy),
		planner.StepCatchUp:   plain(r.catchUp),
		planner.StepVerify:    measured(r.verify),
		planner.StepSequences: measured(r.allotSequences),
		planner.StepProtect:   plain(r.protect),
	})
}

// Inspect implements Workflow.
func (r *filling) Inspect(ctx context.Context, _ bool) error { return r.check(ctx, r.rehearse) }

// inspect is like Inspect without the rehearsal, which would need an extra dump.
func (r *filling) inspect(ctx context.Context) error { return r.check(ctx, r.dumpable) }

// check works out how the node will be linked, and then finds all obstacles at once.
func (r *filling) check(ctx context.Context, schema func(context.Context) error) error {
	if r.Plan.Kind == planner.Rebuild {
		if err := inOrder(ctx, r.notThePrimary, r.connections, r.links); err != nil {
			return err
		}
		return every(ctx, r.rights, r.futureRights, r.alike, r.empty, schema, r.nameUnreplicated, r.rowsLoadable)
	}
	if err := inOrder(ctx, r.connections, r.newLinks); err != nil {
		return Obstacles(r.unpublishable, err)
	}
	err := Obstacles(r.unpublishable, every(ctx, r.empty, r.suits, r.room, r.rights, r.futureRights, r.alike, schema, r.allot, r.nameUnreplicated))
	if err == nil {
		r.result.Statements = r.statements()
	}
	return err
}

// Report implements Workflow.
func (r *filling) Report() Report {
	out := r.run.Report()
	if out.Saved != nil {
		out.Notes = append(slices.Clip(out.Notes), "some rows were repaired during the run: "+out.Saved.Note())
	}
	return out
}

// abandonTakeovers removes the records of taken-over subscriptions that were left by a run that was killed while resolving
// duplicates on the node. They no longer matter, because the node's rows are being replaced.
func (r *filling) abandonTakeovers(ctx context.Context) error {
	for _, sub := range r.target().Subscriptions {
		if sub.TakenOver() && !sub.Relayed() {
			if err := r.Engine.HandBack(ctx, r.node, sub); err != nil {
				return err
			}
		}
	}
	return nil
}

// clear removes the slots of the node's old links and the node's rows, whether they are from before or from an unfinished run.
// Unless --wipe was given, filling.empty has checked that the tables are empty or were filled by an earlier run.
func (r *filling) clear(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	return inOrder(ctx, r.dropSlots, r.emptyTables)
}

func (r *filling) dropSlots(ctx context.Context) error {
	n := r.target()
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	for _, p := range r.others() {
		if err := r.Engine.DropMeshSlot(ctx, n.Name, r.back[p.Name].Slot); err != nil {
			return err
		}
		for _, s := range p.Slots {
			if s.Name == r.to[p.Name].Slot || slices.Contains(r.Plan.Removes, planner.Object{Node: p.Name, Kind: planner.ObjectSlot, Name: s.Name}) {
				if err := r.Engine.DropMeshSlot(ctx, p.Name, s.Name); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (r *filling) emptyTables(ctx context.Context) error {
	r.result.Emptied = true
	there, _, err := r.present(ctx)
	if err != nil || len(there) == 0 {
		return err
	}
	var list []string
	for _, t := range there {
		list = append(list, schema.QuoteTable(t))
	}
	return transfer.Empty(ctx, r.Servers[r.node], list)
}

// makeSlots creates the node's slots on all survivors except the source, and waits until the source has applied everything
// before them. Every transaction is then either in the source's snapshot or in a slot.
func (r *filling) makeSlots(ctx context.Context) error {
	var pairs []engine.Pair
	for _, p := range r.peers {
		if p == r.source {
			continue
		}
		if err := r.Servers[p].CreateSlot(ctx, r.to[p].Slot, "pgoutput"); err != nil {
			return err
		}
		pairs = append(pairs, engine.Pair{From: p, To: r.source})
	}
	return r.barrier(ctx, pairs)
}

func (r *filling) copy(ctx context.Context) (executor.Result, error) {
	err := r.fill(ctx)
	if r.afterRows != "" && postgres.Is(err, "23503") { // foreign_key_violation
		// Apply workers check no foreign keys, so the source may have such rows. The copy checks none either.
		r.note("some rows on %s violate a foreign key, so the constraints were created first and the tables were copied again: %v", r.source, err)
		dropSlot := func(ctx context.Context) error { return r.Engine.DropMeshSlot(ctx, r.source, r.to[r.source].Slot) }
		err = inOrder(ctx, dropSlot, r.emptyTables, r.loadIndexes, r.fill)
	}
	r.result.Copied = err == nil
	return executor.Result{Figures: map[string]int64{"rows_copied": r.result.RowsCopied, "pause_ms": r.result.PauseMS}}, err
}

// fill copies the tables from one snapshot of the source, and subscribes the node to all peers from the end of that snapshot.
func (r *filling) fill(ctx context.Context) error {
	snap, progress, err := r.snapshot(ctx)
	if err != nil {
		return err
	}
	taken := false
	defer func() {
		if !taken {
			snap.Close()
		}
	}()
	if r.snapshotted != nil {
		if err := r.snapshotted(ctx); err != nil {
			return err
		}
	}
	tables := make([]transfer.Table, len(r.tables))
	for i, t := range r.tables {
		tables[i] = transfer.Table{TableName: t.TableName, Columns: t.Columns, Filter: t.Filter}
	}
	total, err := r.estimate(ctx)
	if err != nil {
		return err
	}
	moved, done, end := r.Display.Copying(total)
	defer end()
	r.result.RowsCopied, err = transfer.Run(ctx, transfer.Options{
		From: r.Servers[r.source], To: r.Servers[r.node], Snapshot: snap.Name, Tables: tables, Jobs: r.Fill.Jobs,
		Done:  func(t transfer.Table, rows int64) { done(t.TableName, rows) },
		Moved: moved,
	}, func() {
		taken = true
		snap.Close()
	})
	if err != nil {
		return err
	}
	if err := inOrder(ctx, r.loadIndexes, r.refreshViews, r.analyze); err != nil {
		return err
	}
	return r.subscribeAll(ctx, progress, snap.At)
}

// subscribeAll subscribes the node to the source from the end of its snapshot, and to the other peers from the source's progress.
func (r *filling) subscribeAll(ctx context.Context, progress map[string]topology.LSN, snapshot topology.LSN) error {
	ahead := r.othersStopped(ctx)
	if err := r.observe(ctx); err != nil {
		return err
	}
	progress[r.source] = r.progressOf(r.source, snapshot)
	if ahead { // or a node that lacks transactions which this one has could take over
		progress[r.source] = snapshot
	}
	var ids []uint32
	for _, p := range r.sourceFirst() { // the others may take their tables from the first
		old, _ := r.target().From(p)
		id, err := r.subscribe(ctx, engine.Pair{From: p, To: r.node}, r.to[p], progress[p], old.ID)
		if err != nil {
			return err
		}
		ids = append(ids, id)
	}
	if ahead {
		if err := r.dropRecoverySlots(ctx); err != nil {
			return err
		}
	}
	for _, id := range ids {
		if err := r.Engine.Enable(ctx, r.node, id); err != nil {
			return err
		}
	}
	return nil
}

// dropRecoverySlots is for a node whose copy has transactions that other nodes lack. Those are not in its WAL, so a
// recovery through its slots would skip them. Its agent makes new slots, which count once the others have caught up.
func (r *filling) dropRecoverySlots(ctx context.Context) error {
	slots, err := r.Engine.Slots(ctx, r.node)
	for _, s := range slots {
		if s.Kind == topology.SlotRecovery || s.Kind == topology.SlotSeed {
			err = errors.Join(err, r.Engine.DropSlot(ctx, r.node, s.Name))
		}
	}
	return err
}

// movedTries is how many times a snapshot is retried because the source applied changes while it was taken. Agents can cause
// that, by re-enabling a subscription that was disabled for the snapshot, because it looks like a leftover from a recovery.
const movedTries = 20

// snapshot creates the node's slot on the source and exports its snapshot. It also returns the source's replication progress
// for each other survivor, as of that snapshot.
func (r *filling) snapshot(ctx context.Context) (*postgres.Snapshot, map[string]topology.LSN, error) {
	for range movedTries {
		began := time.Now()
		snap, before, after, err := r.snapshotWhilePaused(ctx)
		if err == nil && maps.Equal(before, after) {
			r.result.PauseMS = time.Since(began).Milliseconds()
			return snap, before, nil
		}
		if snap != nil {
			snap.Close()
			err = errors.Join(err, r.Engine.DropMeshSlot(ctx, r.source, r.to[r.source].Slot))
		}
		if err != nil {
			return nil, nil, err
		}
	}
	return nil, nil, codes.New("source_moved").On(r.source).Transient().
		Errorf("cannot take a snapshot of this node to copy from: its subscriptions must stay disabled for a moment, " +
			"but another session enabled them again during every attempt")
}

// snapshotWhilePaused takes the snapshot while the source's subscriptions are disabled, and reads the source's progress for
// each peer before and after. A replication origin's progress advances in memory before the transaction becomes visible, but
// no apply worker is running at the first reading. So if both readings are equal, the snapshot contains exactly the
// transactions up to that progress.
func (r *filling) snapshotWhilePaused(ctx context.Context) (snap *postgres.Snapshot, before, after map[string]topology.LSN, err error) {
	source, _ := r.seen.Node(r.source)
	limited, cancel := context.WithTimeout(ctx, r.Fill.Pause)
	defer cancel()
	var fences []topology.Fence
	defer func() {
		again, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeLimit)
		defer cancel()
		for _, f := range fences {
			err = errors.Join(err, r.Engine.Unfence(again, r.source, f))
		}
		if err != nil && limited.Err() != nil && ctx.Err() == nil {
			err = codes.New("source_busy").On(r.source).Transient().Wrap(err)
		}
	}()
	for _, p := range r.peers {
		if p == r.source {
			continue
		}
		peer, _ := r.seen.Node(p)
		sub, _ := source.From(p)
		fence, err := r.Engine.Fence(limited, r.source, sub, peer.Identity)
		if fence.Mark != "" {
			fences = append(fences, fence)
		}
		if err != nil {
			return nil, nil, nil, err
		}
	}
	before, err = r.progress(limited, source)
	if err != nil {
		return nil, nil, nil, err
	}
	snap, err = r.Servers[r.source].CreateSlotSnapshot(limited, r.to[r.source].Slot, "pgoutput")
	if err != nil {
		return nil, nil, nil, err
	}
	after, err = r.progress(limited, source)
	return snap, before, after, err
}

// progress is the source's progress for each peer.
func (r *filling) progress(ctx context.Context, source topology.NodeState) (map[string]topology.LSN, error) {
	out := map[string]topology.LSN{}
	for _, p := range r.peers {
		if sub, ok := source.From(p); ok && p != r.source {
			lsn, err := r.Engine.Progress(ctx, r.source, sub.Origin, false)
			if err != nil {
				return nil, err
			}
			out[p] = lsn
		}
	}
	return out, nil
}

// rowsQuery estimates the number of rows in tables from the statistics, including partitions.
const rowsQuery = `
SELECT to_json(coalesce(sum(greatest(l.reltuples, 0)), 0)::bigint)
FROM unnest($1::text[], $2::text[]) AS t(nsp, rel)
JOIN pg_catalog.pg_namespace n ON n.nspname = t.nsp
JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.rel
CROSS JOIN LATERAL (
 SELECT c.oid AS relid WHERE c.relkind <> 'p'
 UNION ALL SELECT p.relid FROM pg_catalog.pg_partition_tree(c.oid) p WHERE c.relkind = 'p' AND p.isleaf) leaf
JOIN pg_catalog.pg_class l ON l.oid = leaf.relid`

func (r *filling) estimate(ctx context.Context) (rows int64, err error) {
	schemas, names := r.tableNames()
	err = r.Servers[r.source].JSON(ctx, &rows, rowsQuery, schemas, names)
	return rows, err
}

func (r *filling) tableNames() (schemas, names []string) {
	for _, t := range r.tables {
		schemas, names = append(schemas, t.Schema), append(names, t.Name)
	}
	return schemas, names
}
