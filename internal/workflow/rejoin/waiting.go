package rejoin

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"healer/internal/data/carry/tail"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/server/access"
	"healer/internal/rules/quorum"
	"healer/internal/rules/term"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// A deposed node confirms no commit until its tail is undone. If no other node confirms either, the source's commits wait for the
// undo, and a comparison would have to end their sessions to see their rows. So the undo takes those rows from the source's WAL.

// errConfirmed says that a commit has stopped waiting, so that its rows may have been written again.
var errConfirmed = errors.New("rows must be compared again, because a commit that was waiting for synchronous replication completed during the comparison")

// passAroundWaiting is a pass of the undo that lets the source's waiting commits go on waiting.
func (b *tailUndo) passAroundWaiting(ctx context.Context) (left, err error) {
	w, span, err := b.readWaiting(ctx)
	equal := true
	if err == nil && len(w.XIDs) > 0 {
		equal, err = b.restoreWaiting(ctx, w, span.Until)
	}
	if err == nil {
		left, err = b.pass(ctx, w)
	}
	switch {
	case errors.Is(err, tail.ErrNotByRow):
		return b.pass(ctx, tail.Waiting{})
	case errors.Is(err, errConfirmed):
		return b.unsettled(), nil
	case left == nil && !equal: // a row may have lacked its parent, or a unique value, until this pass
		left = b.unsettled()
	}
	return left, err
}

// readWaiting waits for the node's backlog, and returns the changes of the source's commits that have waited all that time.
func (b *tailUndo) readWaiting(ctx context.Context) (w tail.Waiting, span tail.Span, _ error) {
	server := b.Servers[b.source.Name]
	xids, err := access.HiddenCommits(ctx, server)
	if err == nil {
		err = b.await(ctx)
	}
	if err == nil {
		xids, err = access.StillHidden(ctx, server, xids)
	}
	slot, retained := slotBeforeWaiting(b.source, b.Observation())
	if err != nil || len(xids) == 0 || b.stuck || !retained {
		return w, span, err
	}
	_, sub, err := b.Subscription(b.plan.Node, b.source.Name)
	if err != nil {
		return w, span, err
	}
	sub.Slot, span.From = slot.Name, slot.Confirmed
	span.Until, err = b.engine.Flush(ctx, b.source.Name)
	if err != nil {
		return w, span, err
	}
	log, err := b.openLog(ctx, b.plan.Node, sub)
	if err != nil {
		return w, span, err
	}
	defer postgres.Hangup(log.Conn)
	rows := map[topology.TableName]*bykey.RowSet{}
	for _, s := range b.specs {
		rows[s.Name] = &bykey.RowSet{Table: s.Name}
		if s.Problem == "" && len(s.Filters) == 0 {
			rows[s.Name].KeyColumns, rows[s.Name].Keys = s.KeyColumns, s.Keys
		}
	}
	w, err = log.Waiting(ctx, span, xids, rows)
	if err != nil {
		b.Log.Warn("the rows of commits that wait for confirmation cannot be taken from the WAL", "node", b.source.Name, "error", err)
		return w, span, tail.ErrNotByRow
	}
	return w, span, nil
}

// slotBeforeWaiting returns the latest slot that retains all of the node's waiting commits: that of the last standby which they
// need. If too few standbys are listed, it is the earliest slot of the mesh.
func slotBeforeWaiting(n topology.NodeState, obs topology.Observation) (slot topology.Slot, found bool) {
	slots := slices.DeleteFunc(slices.Clone(n.Slots), func(s topology.Slot) bool { return s.Kind != topology.SlotMesh })
	slices.SortFunc(slots, func(a, b topology.Slot) int { return cmp.Compare(b.Confirmed, a.Confirmed) })
	needed := quorum.ByNode(n.StandbyNames).Needed
	for i := 0; i < len(slots) && needed > 0; i++ {
		slot, found = slots[i], true
		if quorum.Counts(n, slot.To, obs) {
			needed--
		}
	}
	return slot, found
}

// restoreWaiting gives the node the waiting commits' versions of the tail's rows. The commits lie before the LSN until.
func (b *tailUndo) restoreWaiting(ctx context.Context, w tail.Waiting, until topology.LSN) (equal bool, _ error) {
	peers, err := b.Peers(ctx, []string{b.source.Name, b.plan.Node})
	defer step.ClosePeers(ctx, peers)
	if err != nil {
		return false, err
	}
	peers[0].Gate, peers[1].Gate = b.restoringGate(), b.restoringGate()
	written, equal, err := w.Restore(ctx, peers[0], peers[1], func(ctx context.Context, rows bykey.RowSet) error {
		if err := cmp.Or(b.checkSource(ctx), b.checkWaiting(ctx, w)); err != nil {
			return err
		}
		return b.markLacking(ctx, rows, until)
	})
	b.restored += int64(written)
	if err != nil {
		return false, postgres.Wrap(b.plan.Node, err)
	}
	return equal, b.checkWaiting(ctx, w) // the node skips a later change that arrives before its row is back
}

func (b *tailUndo) checkWaiting(ctx context.Context, w tail.Waiting) error {
	still, err := access.StillHidden(ctx, b.Servers[b.source.Name], w.XIDs)
	if err == nil && len(still) < len(w.XIDs) {
		return errConfirmed
	}
	return err
}

// markLacking marks the other nodes that have not confirmed the source's WAL up to until as behind, with the rows to compare. The
// deposed node is about to confirm changes that its own WAL has only as repairs. If the source is lost, a recovery does not replay
// those, so the other nodes must not serve before a comparison has brought them the rows.
func (b *tailUndo) markLacking(ctx context.Context, rows bykey.RowSet, until topology.LSN) error {
	source, err := b.Observe(ctx, b.source.Name)
	if err != nil {
		return err
	}
	for _, other := range b.Observation().Names() {
		slot, _ := source.Slot(topology.SlotMesh, other, "")
		if other == source.Name || other == b.plan.Node || slot.Confirmed >= until {
			continue
		}
		for _, on := range []string{b.plan.Node, source.Name} {
			if err := b.markBehind(ctx, on, other, rows); err != nil {
				return err
			}
		}
	}
	return nil
}

// markBehind stores on a node a Behind mark for another, which only a comparison of the rows removes.
func (b *tailUndo) markBehind(ctx context.Context, on, other string, rows bykey.RowSet) error {
	if err := b.engine.OweRows(ctx, on, other, b.plan.Node, markOf(&rows)); err != nil {
		return err
	}
	n, err := b.Observed(on)
	if err != nil {
		return err
	}
	behind := term.Behind{From: n.Flushed, Predecessor: b.plan.Node, End: math.MaxUint64, Successor: b.source.Name}
	name := mark.OwedRowsOf(b.Servers[on].Database(), other, other) + behind.Rows()
	_, err = b.Servers[on].MarkFirst(ctx, name, name)
	return err
}

// without returns the specs without the rows that the waiting commits have written.
func without(specs []rowsync.Spec, w tail.Waiting) (rest []rowsync.Spec) {
	for _, s := range specs {
		free, written := w.Free(s.Name)
		if written {
			s.Keys = free
		}
		if !written || len(free) > 0 {
			rest = append(rest, s)
		}
	}
	return rest
}
