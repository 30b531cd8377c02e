package member

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/data/server/access"
	"healer/internal/rules/term"
	"healer/planner"
)

// bar keeps agents from taking the node back before the plan is complete.
func (r *run) bar(ctx context.Context, reason string) error {
	if err := inOrder(ctx, r.closeToClients, r.endDeposedWriters, r.forgetVoidBars); err != nil {
		return err
	}
	for _, p := range slices.Backward(r.sourceFirst()) {
		if err := r.Engine.Bar(ctx, p, r.node, reason, r.target().Identity); err != nil {
			return err
		}
	}
	return nil
}

// sourceFirst returns the peers. The source gets a bar last and loses it first, so that a primary which is lost in
// between does not come back with one that its successor has never seen.
func (r *run) sourceFirst() []string {
	at := max(slices.Index(r.peers, r.source), 0)
	return slices.Concat(r.peers[at:], r.peers[:at])
}

// endDeposedWriters ends the transactions that have written on a deposed primary. Their commits do not count, but those that wait
// for confirmation would stay invisible, keep their locks, and be acknowledged once the peers read from new slots.
func (r *run) endDeposedWriters(ctx context.Context) error {
	if !term.WasDeposed(r.seen, r.node) {
		return nil
	}
	return access.EndWriters(ctx, r.Servers[r.node], r.node)
}

// closeToClients makes the node read-only if clients must not write to it. With writers: primary it may have no agent yet, and
// clients would mistake it for the primary.
func (r *run) closeToClients(ctx context.Context) error {
	if !r.readOnly(r.node) {
		return nil
	}
	n, _ := r.Config.Node(r.node)
	readOnly := access.New(r.Servers[r.node], n.DSN).Switch()
	defer readOnly.Close()
	_, err := readOnly.ReadOnly(ctx)
	return err
}

func (r *run) fenced(s planner.Step) bool {
	sub, _ := r.state(s.Node).From(r.node)
	return !sub.Enabled
}

func (r *run) fence(ctx context.Context, s planner.Step) error {
	sub, _ := r.state(s.Node).From(r.node)
	_, err := r.Engine.Fence(ctx, s.Node, sub, r.target().Identity)
	return err
}

func (r *filling) unpaused(s planner.Step) bool {
	_, fenced := r.state(s.Node).FenceOf(s.Target)
	return !fenced
}

// unpause re-enables a subscription on the node from which a rebuild copies. The rebuild disables that node's subscriptions while
// it takes its snapshot, so they stay disabled if the rebuild is killed then.
func (r *filling) unpause(ctx context.Context, s planner.Step) error {
	fence, _ := r.state(s.Node).FenceOf(s.Target)
	return r.Engine.Unfence(ctx, s.Node, fence)
}

// stop disables the node's subscriptions. They are not dropped until they are replaced, because a later run of the plan learns
// the node's providers from them.
func (r *run) stop(ctx context.Context) error {
	for _, s := range r.target().Subscriptions {
		if s.Provider != "" {
			if err := r.Engine.Disable(ctx, r.node, s.ID); err != nil {
				return err
			}
		}
	}
	return nil
}

// release takes the node back. The bars are removed last, because without them no later run of the plan would finish the job.
func (r *run) release(ctx context.Context) error {
	if err := r.markWhole(ctx); err != nil {
		return err
	}
	// The rows have just been compared, so pending comparisons are done too, and so are refreshes of subscriptions.
	for _, p := range r.others() {
		if err := errors.Join(r.Engine.Refreshed(ctx, p.Name, r.node), r.Engine.Refreshed(ctx, r.node, p.Name)); err != nil {
			return err
		}
		for _, o := range p.OwedTo(r.node) {
			if err := r.Engine.ForgetMark(ctx, p.Name, r.node, o.Mark); err != nil {
				return err
			}
		}
	}
	if err := r.openToClients(ctx); err != nil {
		return err
	}
	for _, p := range r.sourceFirst() {
		if err := r.Engine.Unbar(ctx, p, r.node); err != nil {
			return err
		}
	}
	return nil
}

// markWhole records on the node that it lacks nothing.
func (r *run) markWhole(ctx context.Context) error {
	if !r.equal.IsZero() {
		if err := r.Engine.MarkEqual(ctx, r.node, r.equal); err != nil {
			return err
		}
	}
	return r.Engine.MarkProven(ctx, r.node, r.target().Identity)
}

// committed returns a time such that every earlier commit on any node is already visible on that node.
func (r *run) committed(ctx context.Context) (at time.Time, err error) {
	for _, n := range r.seen.Names() {
		t, err := r.Engine.Committed(ctx, n)
		if err != nil {
			return at, err
		}
		if at.IsZero() || t.Before(at) {
			at = t
		}
	}
	return at, nil
}
