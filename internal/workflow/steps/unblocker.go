package steps

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/internal/data/conflict"
	"healer/internal/data/keyset"
	"healer/internal/data/rowsync/bykey"
	"healer/internal/data/unblock"
	"healer/internal/data/wal"
	"healer/planner"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// nextLimit is the time limit for reading from the log what a worker fails at.
const nextLimit = 20 * time.Second

// unblocker finds apply workers that fail while the run waits for the survivors, and removes the
// rows in their way. It serves one wait.
//
// If a worker has failed since the last look, rows that the gap touched are tried first. If none of
// them is in the way, the failing transaction is read from the worker's slot. What cannot be read
// is tried again at the next look.
type unblocker struct {
	r    *Run
	plan planner.Plan
	// failures are the counts at the last look. They begin with the run's: a worker that failed
	// before the wait may pause for seconds.
	failures map[worker]int64
}

func (r *Run) unblocker(p planner.Plan) *unblocker {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &unblocker{r: r, plan: p, failures: maps.Clone(r.failures)}
}

// noteFailures records how often workers have failed by now, as the start value of the run's
// unblockers. The returned function waits for the counts, unless a node of the observation is silent.
func (r *Run) noteFailures(ctx context.Context, lost []string) (done func(topology.Observation)) {
	nodes := slices.DeleteFunc(slices.Sorted(maps.Keys(r.Servers)), func(n string) bool { return slices.Contains(lost, n) })
	ctx, end := context.WithCancelCause(ctx)
	var counting sync.WaitGroup
	counting.Go(func() {
		for w, n := range r.applyFailures(ctx, nodes) {
			r.setFailures(w, n)
		}
	})
	return func(obs topology.Observation) {
		defer end(nil)
		if slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool { return !n.Reachable && slices.Contains(nodes, n.Name) }) {
			end(postgres.ErrUnwanted)
		}
		counting.Wait()
	}
}

// setFailures records how often a worker has failed.
func (r *Run) setFailures(w worker, n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures[w] = n
}

// applyFailures returns how often each worker has failed, for the nodes that answer.
func (r *Run) applyFailures(ctx context.Context, nodes []string) map[worker]int64 {
	servers := map[string]failureCounter{}
	for _, node := range nodes {
		if server, err := r.server(node); err == nil {
			servers[node] = server
		}
	}
	return countFailures(ctx, servers)
}

// look returns how many rows it has tried to remove.
func (f *unblocker) look(ctx context.Context, touched []*keyset.Touched) int {
	now := f.r.withoutLost(f.plan)
	workers := f.r.withHalted(now.Survivors, f.failing(ctx, now.Survivors))
	if len(workers) == 0 {
		return 0
	}
	at := map[string]int{}
	if in := f.r.blockedByRow(workers); len(in) > 0 {
		at = f.remove(ctx, now, in, touched)
	}
	f.r.resume(ctx, workers, at)
	removed := 0
	for _, n := range at {
		removed += n
	}
	return removed
}

// remove removes rows that may block the workers, and returns how many it has tried on each node.
func (f *unblocker) remove(ctx context.Context, now planner.Plan, workers []worker, touched []*keyset.Touched) map[string]int {
	at, removed := map[string]int{}, 0
	var failing []string
	for _, w := range workers {
		failing = append(failing, w.node)
	}
	in, err := f.open(ctx, now)
	defer closeAll(ctx, in.peers)
	if err != nil {
		return at
	}
	for _, t := range touched {
		tried, ferr := unblock.Free(ctx, in.peers, failing, t, in.lost, in.resolution)
		for node, n := range tried {
			at[node] += n
			removed += n
		}
		err = errors.Join(err, ferr)
	}
	if removed == 0 {
		for _, w := range workers {
			n, uerr := f.r.unblock(ctx, now.Survivors, w, in)
			at[w.node] += n
			removed += n
			err = errors.Join(err, uerr)
		}
	}
	if ctx.Err() != nil {
		err = nil // the wait is over
	}
	if removed > 0 || err != nil {
		f.r.Log.Warn("removed or replaced rows that blocked apply workers",
			"failing", failing, "rows", at, "error", err)
	}
	return at
}

// scope is what a look needs: sessions, the lost node, and how conflicts are resolved.
type scope struct {
	peers      []bykey.Peer
	lost       string
	resolution conflict.Resolution
}

// open opens the sessions of a look. On an error it returns those that are open already.
func (f *unblocker) open(ctx context.Context, now planner.Plan) (s scope, err error) {
	if f.plan.Kind == planner.Rejoin {
		return f.openRejoin(ctx, now)
	}
	s.lost = f.plan.Node
	if s.peers, err = f.r.peers(ctx, now); err != nil {
		return s, err
	}
	s.resolution, err = f.r.resolution(ctx, now)
	return s, err
}

// openRejoin is open for a rejoin: the writes of all readers count. The node does not send again what was
// removed, so the rows are marked first for a comparison with it, unless all are compared anyway.
func (f *unblocker) openRejoin(ctx context.Context, now planner.Plan) (s scope, err error) {
	if s.resolution, err = f.r.resolution(ctx, now); err != nil {
		return s, err
	}
	now.Survivors = slices.Concat([]string{now.Node}, now.Readers, now.Survivors)
	slices.Sort(now.Survivors)
	now.Survivors = slices.Compact(now.Survivors)
	now = f.r.withoutLost(now)
	if s.peers, err = f.r.sessions(ctx, now.Survivors); err != nil || f.r.comparesAll(now.Node) {
		return s, err
	}
	for i := range s.peers {
		s.peers[i].Removing = f.r.markUnsent(now)
	}
	return s, nil
}

// failing are the workers that have failed since the last look.
func (f *unblocker) failing(ctx context.Context, survivors []string) (out []worker) {
	for w, n := range f.r.applyFailures(ctx, survivors) {
		if before, known := f.failures[w]; known && n > before {
			out = append(out, w)
		}
		f.failures[w] = n
		f.r.setFailures(w, n)
	}
	slices.SortFunc(out, worker.compare)
	return out
}

// unblock reads from its slot what the worker fails at, and removes or replaces the rows in its
// way; the next comparison includes them. It returns how many.
func (r *Run) unblock(ctx context.Context, survivors []string, w worker, in scope) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, nextLimit)
	defer cancel()
	node, err := r.observed(w.node)
	if err != nil {
		return 0, err
	}
	at := slices.IndexFunc(node.Subscriptions, func(s topology.Subscription) bool { return s.Name == w.subscription })
	if at < 0 {
		return 0, nil
	}
	sub := node.Subscriptions[at]
	sub.Provider = r.feeder(node, sub)
	if !slices.Contains(survivors, sub.Provider) {
		return 0, nil
	}
	from, err := r.Engine.Progress(ctx, w.node, sub.Origin, false)
	if err != nil {
		return 0, err
	}
	stream, err := r.next(ctx, w.node, sub, from)
	if err != nil {
		return 0, r.Wrap(sub.Provider, err)
	}
	defer func() { _ = stream.Close(context.WithoutCancel(ctx)) }()
	removed, err := unblock.Unblock(ctx, in.peers, unblock.Blocked{
		Node: w.node, Provider: sub.Provider, Next: stream,
		Waits: func(ctx context.Context) (bool, error) {
			now, err := r.Engine.Progress(ctx, w.node, sub.Origin, false)
			return now == from, err
		},
	}, in.lost, in.resolution)
	if removed.Len() > 0 {
		r.mu.Lock()
		r.removed = append(r.removed, removed)
		r.mu.Unlock()
	}
	return removed.Len(), r.Wrap(w.node, err)
}

// feeder returns the node that the subscription reads from, or "" if that is unknown. The session of
// a worker that fails at once proves nothing. Then it is the only node that may have the slot. If
// that is wrong no harm is done: rows that are removed are compared afterwards.
func (r *Run) feeder(reader topology.NodeState, sub topology.Subscription) string {
	if sub.Provider != "" {
		return sub.Provider
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var with []string
	for _, n := range r.obs.Nodes {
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

// next streams what the node's subscription will receive after from.
func (r *Run) next(ctx context.Context, node string, sub topology.Subscription, from topology.LSN) (*wal.Stream, error) {
	until, err := r.Engine.Flush(ctx, sub.Provider)
	if err != nil {
		return nil, err
	}
	return r.nextUntil(ctx, node, sub, from, until)
}

// nextUntil is next up to a position that the provider has flushed.
func (r *Run) nextUntil(ctx context.Context, node string, sub topology.Subscription, from, until topology.LSN) (*wal.Stream, error) {
	format, err := r.Engine.Format(ctx, sub.Provider, node, sub.Provider)
	if err != nil {
		return nil, err
	}
	server, err := r.server(sub.Provider)
	if err != nil {
		return nil, err
	}
	conn, err := server.Replication(ctx)
	if err != nil {
		return nil, err
	}
	stream, err := wal.OpenNext(ctx, conn, from, wal.StreamOptions{
		Node: sub.Provider, Slot: sub.Slot, Publications: sub.Publications, Until: until, Format: format,
	})
	if err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
	}
	return stream, err
}

// takeRemoved reports whether rows were removed since the last call, and forgets them: a comparison
// under way may have passed them already.
func (r *Run) takeRemoved() (bool, error) {
	removed := r.Uncompared()
	var errs []error
	for _, t := range removed {
		errs = append(errs, t.Close())
	}
	return len(removed) > 0, errors.Join(errs...)
}

// removedRows are the rows that were found through failing workers, for a comparison.
func (r *Run) removedRows() []*keyset.Touched {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.removed)
}

// barrier waits until each survivor has applied what the others had committed, as the comparison
// needs it. Rows may block a worker even after the gap was carried; how many are removed is added
// to removed.
func (r *Run) barrier(p planner.Plan, touched []*keyset.Touched, removed *int) bykey.Barrier {
	f := r.unblocker(p)
	return func(ctx context.Context) error {
		return unblock.Meanwhile(ctx,
			func(ctx context.Context) error { return r.await(ctx, mutual(p.Survivors)) },
			func(ctx context.Context) { *removed += f.look(ctx, touched) })
	}
}

// drain waits until the returned node and one that reads from it have applied what the other had
// committed. A row of a gap may block that, if the node had deleted it and written it again.
func (r *Run) drain(ctx context.Context, p planner.Plan, reader string) error {
	nodes := []string{p.Node, reader}
	return r.unblockingBarrier(p, nodes, mutual(nodes))(ctx)
}

// unblockingBarrier waits for the pairs and unblocks workers meanwhile, as drain does. It serves
// comparisons with nodes that nobody was fenced off from, so that there is no drain. Blocks are
// compared in parallel, so each wait has its own unblocker.
func (r *Run) unblockingBarrier(p planner.Plan, nodes []string, pairs []engine.Pair) bykey.Barrier {
	p.Survivors = nodes
	return func(ctx context.Context) error {
		f := r.unblocker(p)
		return unblock.Meanwhile(ctx,
			func(ctx context.Context) error { return r.await(ctx, pairs) },
			func(ctx context.Context) { f.look(ctx, nil) })
	}
}

// Joined returns the barrier for a comparison of all rows of nodes that read from each other, which
// belongs to no plan. Rows in the way of apply workers are removed meanwhile, see Removed.
func (r *Run) Joined(ctx context.Context, nodes []string, pairs []engine.Pair) (bykey.Barrier, error) {
	if _, err := r.look(ctx, nil); err != nil {
		return nil, err
	}
	r.mu.Lock()
	r.everyRow = true
	r.mu.Unlock()
	return r.unblockingBarrier(planner.Plan{Kind: planner.Rejoin, Node: nodes[0], Readers: nodes[1:]}, nodes, pairs), nil
}

// Removed reports whether rows were removed since the last call: then all have to be compared again.
func (r *Run) Removed() (bool, error) { return r.takeRemoved() }
