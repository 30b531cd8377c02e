package nodes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"healer/compare"
	"healer/internal/command/verify"
	"healer/internal/steps"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/postgres/transfer"
	"healer/topology"
)

// fence keeps the survivors from reading from the node before it is complete.
func (r *rebuild) fence(ctx context.Context) error {
	for _, n := range r.others(r.o.node) {
		sub, ok := n.From(r.o.node)
		if !ok || !sub.Enabled {
			continue
		}
		if _, err := r.Engine.Fence(ctx, n.Name, sub, r.target().Identity); err != nil {
			return err
		}
	}
	return nil
}

// stop disables the node's subscriptions. They stay until they are replaced, because a later run
// finds the node's providers in them.
func (r *rebuild) stop(ctx context.Context) error {
	for _, s := range r.target().Subscriptions {
		if s.Provider != "" {
			if err := r.Engine.Disable(ctx, r.o.node, s.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// clear removes the slots that the node read from, and what it had from before or from an
// unfinished run.
func (r *rebuild) clear(ctx context.Context) error {
	n := r.target()
	ctx, cancel := context.WithTimeout(ctx, removeLimit)
	defer cancel()
	for _, p := range r.others(r.o.node) {
		if err := r.Engine.DropMeshSlot(ctx, n.Name, r.back[p.Name].Slot); err != nil {
			return err
		}
		for _, s := range p.Slots {
			if s.Name == r.to[p.Name].Slot || (s.Kind == topology.SlotMesh && s.To == n.Name) || slices.Contains(r.o.slots, p.Name+"/"+s.Name) {
				if err := r.Engine.DropMeshSlot(ctx, p.Name, s.Name); err != nil {
					return err
				}
			}
		}
	}
	there, _, err := r.present(ctx)
	if err != nil || len(there) == 0 {
		return err
	}
	var list []string
	for _, t := range there {
		list = append(list, ident(t))
	}
	// Unless --wipe was given, the tables are empty: see empty.
	return transfer.Empty(ctx, r.Servers[n.Name], list)
}

// makeSlots makes the slots of all survivors but the source, and waits until the source has applied
// everything before them. What is not in the snapshot is then in a slot.
func (r *rebuild) makeSlots(ctx context.Context) error {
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

// barrier is the engine's barrier with a time limit. It also ends if an apply worker keeps failing.
func (r *rebuild) barrier(ctx context.Context, pairs []engine.Pair) error {
	limited, cancel := context.WithTimeout(ctx, r.o.catchUp)
	defer cancel()
	watched, stop := context.WithCancelCause(limited)
	defer stop(nil)
	var servers []steps.Waiter
	for _, n := range slices.Sorted(maps.Keys(r.Servers)) {
		servers = append(servers, r.Servers[n])
	}
	end := steps.WatchLocks(watched, servers, r.Engine.Lacking, func(why *planner.Refusal) {
		if why != nil && why.Reason == planner.ApplyFails {
			stop(&topology.Fault{
				Class: topology.Permanent, Code: string(why.Reason), Node: why.Node,
				Hint: why.Remedy + ", and run the command again", Err: errors.New(why.Why),
			})
		}
	})
	err := r.Engine.Barrier(watched, pairs)
	end()
	if cause := context.Cause(watched); err != nil && limited.Err() == nil && cause != nil {
		return cause
	}
	return late(ctx, limited, err)
}

// late names the remedy if a wait was too long.
func late(ctx, limited context.Context, err error) error {
	if err == nil || limited.Err() == nil || ctx.Err() != nil {
		return err
	}
	return &topology.Fault{
		Class: topology.Transient, Code: "replication_late", Err: err,
		Hint: "see what holds up the replication, and run the command again, or allow it more time with --catch-up-limit",
	}
}

// fill copies the tables from one snapshot of the source, and lets the node read from all others
// from the end of that snapshot.
func (r *rebuild) fill(ctx context.Context) error {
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
	tables := make([]transfer.Table, len(r.tables))
	for i, t := range r.tables {
		tables[i] = transfer.Table{TableName: t.TableName, Columns: t.Columns, Filter: t.Filter}
	}
	show, err := r.showCopy(ctx)
	if err != nil {
		return err
	}
	defer show.Stop()
	r.result.RowsCopied, err = transfer.Run(ctx, transfer.Options{
		From: r.Servers[r.source], To: r.Servers[r.o.node], Snapshot: snap.Name, Tables: tables, Jobs: r.o.jobs,
		Done:  func(t transfer.Table, rows int64) { fmt.Fprintf(show, "  %s: %d rows\n", t.TableName, rows) },
		Moved: show.moved,
	}, func() {
		taken = true
		snap.Close()
	})
	if err != nil {
		return err
	}
	if err := r.observe(ctx); err != nil {
		return err
	}
	progress[r.source] = r.progressOf(r.source, snap.At)
	var ids []uint32
	for _, p := range r.peers {
		old, _ := r.target().From(p)
		id, err := r.Engine.Join(ctx, r.o.node, r.to[p], progress[p], old.ID)
		if err != nil {
			return err
		}
		ids = append(ids, id)
	}
	for _, id := range ids {
		if err := r.Engine.Enable(ctx, r.o.node, id); err != nil {
			return err
		}
	}
	return nil
}

// movedTries is how often a snapshot is made again because the source applied changes meanwhile.
// Agents may cause that: they remove a fence of a live node that seems to be left over.
const movedTries = 20

// snapshot makes the source's slot for the node with its snapshot, and returns the progress for
// each other survivor in it.
func (r *rebuild) snapshot(ctx context.Context) (*postgres.Snapshot, map[string]topology.LSN, error) {
	for range movedTries {
		began := time.Now()
		snap, before, after, err := r.still(ctx)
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
	return nil, nil, &topology.Fault{
		Class: topology.Transient, Code: "source_moved", Node: r.source, Hint: "run the command again",
		Err: errors.New("the source applied changes while its snapshot was made"),
	}
}

// still makes the snapshot while the source applies nothing, and reads its progress for each peer
// before and after. An origin's progress moves in memory before the transaction is visible, and no
// apply worker is left at the first reading. So if both readings are equal, the snapshot has
// exactly that.
func (r *rebuild) still(ctx context.Context) (snap *postgres.Snapshot, before, after map[string]topology.LSN, err error) {
	source, _ := r.seen.Node(r.source)
	limited, cancel := context.WithTimeout(ctx, r.o.pause)
	defer cancel()
	var fences []topology.Fence
	defer func() {
		again, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeLimit)
		defer cancel()
		for _, f := range fences {
			err = errors.Join(err, r.Engine.Unfence(again, r.source, f))
		}
		if err != nil && limited.Err() != nil && ctx.Err() == nil {
			err = &topology.Fault{
				Class: topology.Transient, Code: "source_busy", Node: r.source, Err: err,
				Hint: "a transaction runs for long there (pg_stat_activity.xact_start): let it end, and run the command again, or raise --pause-limit",
			}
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
	if before, err = r.progress(limited, source); err != nil {
		return nil, nil, nil, err
	}
	if snap, err = r.Servers[r.source].CreateSlotSnapshot(limited, r.to[r.source].Slot, "pgoutput"); err != nil {
		return nil, nil, nil, err
	}
	after, err = r.progress(limited, source)
	return snap, before, after, err
}

// progress is the source's progress for each peer.
func (r *rebuild) progress(ctx context.Context, source topology.NodeState) (map[string]topology.LSN, error) {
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

// progressOf is the progress with which the node begins to read from a peer: what others have of it. The
// slot begins later, but until the peer's next transaction they would seem to lack something.
func (r *rebuild) progressOf(peer string, slot topology.LSN) topology.LSN {
	var others topology.LSN
	known := false
	for _, n := range r.others(r.o.node) {
		if sub, reads := n.From(peer); reads && n.Name != peer {
			others, known = max(others, sub.Progress), true
		}
	}
	if !known {
		return slot
	}
	return min(others, slot)
}

// catchUp waits until the node has applied what all others had committed.
func (r *rebuild) catchUp(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	var pairs []engine.Pair
	for _, p := range r.peers {
		pairs = append(pairs, engine.Pair{From: p, To: r.o.node})
	}
	return r.barrier(ctx, pairs)
}

// drain waits until what all nodes have committed by now has been applied by the node and by its
// peers. Without writes this does not show whether a change could be applied, so it also checks the
// privileges for that.
func (r *rebuild) drain(ctx context.Context) error {
	var pairs []engine.Pair
	for _, p := range r.peers {
		pairs = append(pairs, engine.Pair{From: p, To: r.o.node}, engine.Pair{From: r.o.node, To: p})
	}
	if err := r.Engine.Applies(ctx, pairs); err != nil {
		return err
	}
	return r.barrier(ctx, pairs)
}

// joinBack lets the survivors read from the node from now on. All begin with the same progress: where
// one seemed to have more than another, recovery slots would wait for the node's next transaction.
func (r *rebuild) joinBack(ctx context.Context) error {
	if err := r.observe(ctx); err != nil {
		return err
	}
	var waiting []string
	var from topology.LSN
	for _, n := range r.others(r.o.node) {
		sub, has := n.From(r.o.node)
		_, fenced := n.FenceOf(r.o.node)
		if has && sub.Enabled && !fenced {
			continue // made by an earlier run: the old one was fenced off first
		}
		slot, err := r.newSlot(ctx, engine.Pair{From: r.o.node, To: n.Name}, r.back[n.Name].Slot)
		if err != nil {
			return err
		}
		if waiting = append(waiting, n.Name); from == 0 {
			from = slot.Confirmed
		}
	}
	if err := r.observe(ctx); err != nil { // a subscription that was made anew may have another id
		return err
	}
	for _, name := range waiting {
		n, _ := r.seen.Node(name)
		sub, _ := n.From(r.o.node)
		if err := r.readOn(ctx, engine.Pair{From: r.o.node, To: n.Name}, r.back[n.Name], sub, from); err != nil {
			return err
		}
		// Marks without a subscription.
		for _, f := range n.Fences {
			if f.Origin == r.o.node {
				if err := r.Engine.ForgetMark(ctx, n.Name, r.o.node, f.Mark); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// newSlot makes a slot in place of one with the same name, with the options that the subscription has so far.
func (r *rebuild) newSlot(ctx context.Context, p engine.Pair, name string) (topology.Slot, error) {
	to, _ := r.seen.Node(p.To)
	if sub, reads := to.From(p.From); reads && sub.Slot == name {
		return r.Engine.RenewSlot(ctx, p.From, p.To)
	}
	if err := r.Engine.DropMeshSlot(ctx, p.From, name); err != nil {
		return topology.Slot{}, err
	}
	if err := r.Servers[p.From].CreateSlot(ctx, name, "pgoutput"); err != nil {
		return topology.Slot{}, err
	}
	slot, _, err := r.Servers[p.From].Slot(ctx, name)
	return slot, err
}

// readOn lets a node read from another, of which it has everything up to from.
func (r *rebuild) readOn(ctx context.Context, p engine.Pair, l engine.Link, old topology.Subscription, from topology.LSN) error {
	if r.kept[p] {
		return r.Engine.Continue(ctx, p.To, old, from)
	}
	id, err := r.Engine.Join(ctx, p.To, l, from, old.ID)
	if err != nil {
		return err
	}
	return r.Engine.Enable(ctx, p.To, id)
}

// verify compares all rows on all nodes.
func (r *rebuild) verify(ctx context.Context) error {
	equal, err := r.committed(ctx)
	if err != nil {
		return err
	}
	publish, end := verify.Watch(r.out)
	report, err := verify.Whole(ctx, r.cfg, r.o.catchUp, publish)
	end()
	if err != nil {
		return err
	}
	r.result.RowsCompared = report.Rows
	for _, d := range report.Differences {
		if differs(d, r.o.node, r.source) {
			return &topology.Fault{
				Class: topology.Permanent, Code: "diverged", Node: r.o.node,
				Hint: "see healer verify; if applications wrote to " + r.o.node + ", run the command again with --wipe",
				Err:  fmt.Errorf("table %s: row %v is not the same on %s and %s", d.Table, d.Key, r.o.node, r.source),
			}
		}
	}
	if report.Result != compare.Equal {
		r.result.Notes = append(r.result.Notes, fmt.Sprintf(
			"the comparison ended %s: %d rows differ between other nodes, %d were written too fast to be compared: healer verify", report.Result, report.Differing, report.Unsettled))
		return nil
	}
	r.equal = equal
	return nil
}

// differs reports whether two nodes have different versions of a row.
func differs(d compare.Difference, a, b string) bool {
	digest := func(node string) (string, int64) {
		for _, v := range d.Versions {
			if v.Node == node {
				return v.Digest, v.Copies
			}
		}
		return "", 0
	}
	da, na := digest(a)
	db, nb := digest(b)
	return da != db || na != nb
}
