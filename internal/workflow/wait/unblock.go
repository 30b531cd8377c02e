package wait

import (
	"context"
	"errors"
	"slices"
	"time"

	"healer/internal/data/compare/conflict"
	"healer/internal/data/compare/rowsync/bykey"
	"healer/internal/data/unique/unblock"
	"healer/internal/sql/keyset"
	"healer/internal/workflow/step"
	"healer/postgres"
	"healer/topology"
)

// decodeLimit is the time limit for decoding the transaction on which an apply worker fails.
const decodeLimit = 20 * time.Second

// Scope is what is needed to remove blocking rows: a session to each node whose writes must be considered, the lost node if
// there is one, and how conflicts are resolved.
type Scope struct {
	Peers      []bykey.Peer
	Lost       string
	Resolution conflict.Resolution
}

// AllWrites returns an Options.Unblock for nodes that all read from each other. removing, if not nil, is called before
// rows are removed.
func (r *Waiter) AllWrites(nodes []string, removing func(context.Context, bykey.RowSet) error) func(context.Context) (Scope, error) {
	return func(ctx context.Context) (s Scope, err error) {
		s.Resolution, err = r.Resolution(ctx, nodes)
		if err != nil {
			return s, err
		}
		s.Peers, err = r.Peers(ctx, r.Alive(nodes))
		for i := range s.Peers {
			s.Peers[i].Removing = removing
		}
		return s, err
	}
}

// remove removes outdated rows that may block the workers, and returns how many it has tried on each node. Rows that
// a gap has touched are tried first. If none of them is in the way, the failing transaction is read from the worker's
// slot.
func (f *Wait) remove(ctx context.Context, nodes []string, workers []worker, touched []*keyset.Touched) (map[string]int, error) {
	at := map[string]int{}
	// If a row were removed ahead of its DELETE, that would hit the next row with its key.
	workers = slices.DeleteFunc(slices.Clone(workers), func(w worker) bool {
		return f.r.duplicates.Overtakes(ctx, w.node, w.subscription, nodes)
	})
	if len(workers) == 0 {
		return at, nil
	}
	var failing []string
	for _, w := range workers {
		failing = append(failing, w.node)
	}
	in, err := f.options.Unblock(ctx)
	defer step.ClosePeers(ctx, in.Peers)
	if err != nil {
		return at, err
	}
	for _, t := range touched {
		tried, ferr := unblock.Free(ctx, in.Peers, failing, t, in.Lost, in.Resolution)
		for node, n := range tried {
			at[node] += n
		}
		err = errors.Join(err, ferr)
	}
	if sum(at) == 0 {
		for _, w := range workers {
			n, uerr := f.r.unblock(ctx, nodes, w, in)
			at[w.node] += n
			err = errors.Join(err, uerr)
		}
	}
	if sum(at) > 0 || err != nil && ctx.Err() == nil {
		f.r.Log.Warn("removed or replaced rows that blocked apply workers", "failing", failing, "rows", at, "error", err)
	}
	return at, err
}

func sum(counts map[string]int) (all int) {
	for _, n := range counts {
		all += n
	}
	return all
}

// unblock decodes the transaction on which the worker fails from its slot, and removes or replaces the rows that block it. It
// returns their number. The next comparison includes these rows.
func (r *Waiter) unblock(ctx context.Context, survivors []string, w worker, in Scope) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, decodeLimit)
	defer cancel()
	node, err := r.Observed(w.node)
	if err != nil {
		return 0, err
	}
	at := slices.IndexFunc(node.Subscriptions, func(s topology.Subscription) bool { return s.Name == w.subscription })
	if at < 0 {
		return 0, nil
	}
	sub := node.Subscriptions[at]
	sub.Provider = r.guessProvider(node, sub)
	if !slices.Contains(survivors, sub.Provider) {
		return 0, nil
	}
	from, err := r.engine.Progress(ctx, w.node, sub.Origin, false)
	if err != nil {
		return 0, err
	}
	stream, err := r.duplicates.Next(ctx, w.node, sub, from)
	if err != nil {
		return 0, postgres.Wrap(sub.Provider, err)
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	removed, err := unblock.Unblock(ctx, in.Peers, unblock.Blocked{
		Node: w.node, Provider: sub.Provider, Next: stream,
		Waits: func(ctx context.Context) (bool, error) {
			now, err := r.engine.Progress(ctx, w.node, sub.Origin, false)
			return now == from, err
		},
	}, in.Lost, in.Resolution)
	if removed.Len() > 0 {
		r.Remember(removed)
	}
	return removed.Len(), postgres.Wrap(w.node, err)
}

// guessProvider returns the subscription's provider, or "" if it cannot be determined. A worker that fails immediately does not
// stay connected long enough to show its provider. In that case, the provider is taken to be the only node that may have the
// slot. A wrong guess is harmless, because removed rows are compared afterwards.
func (r *Waiter) guessProvider(reader topology.NodeState, sub topology.Subscription) string {
	if sub.Provider != "" {
		return sub.Provider
	}
	var with []string
	for _, n := range r.Observation().Nodes {
		_, feeds := reader.From(n.Name)
		has := slices.ContainsFunc(n.Slots, func(s topology.Slot) bool { return s.Name == sub.Slot && s.Kind == topology.SlotForeign })
		if n.Name != reader.Name && (has || !n.Reachable && !feeds) {
			with = append(with, n.Name)
		}
	}
	if len(with) != 1 {
		return ""
	}
	return with[0]
}

// Remember records removed rows that no gap is known to have touched, so that they get compared.
func (r *Waiter) Remember(rows ...*keyset.Touched) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removed = append(r.removed, rows...)
}

// Removed returns the remembered rows, for a comparison.
func (r *Waiter) Removed() []*keyset.Touched {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.removed)
}

// TakeRemoved returns the remembered rows and forgets them. The caller closes them.
func (r *Waiter) TakeRemoved() []*keyset.Touched {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := r.removed
	r.removed = nil
	return left
}

// ForgetRemoved frees the remembered rows, and reports whether there were any. If so, a comparison that ran in the meantime may
// have missed their removal.
func (r *Waiter) ForgetRemoved() (bool, error) {
	removed := r.TakeRemoved()
	var errs []error
	for _, t := range removed {
		errs = append(errs, t.Close())
	}
	return len(removed) > 0, errors.Join(errs...)
}
