package wait

import (
	"context"
	"slices"

	"healer/internal/workflow/linkheal"
	"healer/postgres/engine"
	"healer/topology"
)

// maxLooks is after how many looks without success a wait for a halted subscription ends.
const maxLooks = 5

// barrier is the engine's, while looks remove what blocks apply workers.
//
// With disable_on_error, PostgreSQL disables a subscription at the first failure of its worker. A
// look enables it after it has removed a row, and once without, because a broken connection
// may have been the cause. If that does not help, the wait ends with an error that names the
// subscription, which stays disabled.
func (r *Waiter) barrier(ctx context.Context, pairs []engine.Pair) error {
	return linkheal.AwaitEnabled(ctx, r.engine.Barrier, pairs, r.halt)
}

// halted is a subscription that PostgreSQL has disabled during a wait.
type halted struct {
	// disabled is true until it is enabled again.
	disabled bool
	// looks counts the looks since a row was last removed for it, or since it last made progress.
	looks int
	// misses is true if a row is missing, and none in the way; at is its progress then.
	misses bool
	at     topology.LSN
}

// halt registers a subscription that PostgreSQL has disabled. It returns true if it was
// looked at too often without success.
func (r *Waiter) halt(by *engine.Halted) (vain bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := worker{by.Node, by.Subscription}
	h := r.halted[w]
	h.disabled, h.misses = true, by.Engine != ""
	if h.misses && (r.carrying[w.node] || by.At > h.at) {
		h.looks, h.at = 0, by.At
	}
	r.halted[w] = h
	return h.looks >= maxLooks
}

// withHalted adds the halted subscriptions of the survivors to those whose workers fail.
func (r *Waiter) withHalted(survivors []string, failing []worker) []worker {
	r.mu.Lock()
	defer r.mu.Unlock()
	for w, h := range r.halted {
		if h.disabled && slices.Contains(survivors, w.node) && !slices.Contains(failing, w) {
			failing = append(failing, w)
		}
	}
	slices.SortFunc(failing, worker.compare)
	return failing
}

// blockedByRow leaves out the workers that miss a row: for them nothing must be removed.
func (r *Waiter) blockedByRow(workers []worker) []worker {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(workers), func(w worker) bool { return r.halted[w].misses })
}

// SetCarrying records whether a laggard is still getting its gap. Spock's workers fail at changes
// of missing rows, so until the laggard has its gap, enabling the subscription does not help.
func (r *Waiter) SetCarrying(node string, still bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.carrying[node] = still
}

// resume enables the halted subscriptions of the workers on nodes where rows were removed, and each
// one at its first look.
func (r *Waiter) resume(ctx context.Context, workers []worker, removed map[string]int) {
	for _, w := range workers {
		if removed[w.node] == 0 && !r.firstLook(w) {
			continue
		}
		done, err := r.engine.Resume(ctx, w.node, w.subscription)
		if err != nil || !done {
			continue // tried again at the next look
		}
		r.Log.Warn("a subscription that PostgreSQL had disabled at an error is enabled again", "node", w.node, "subscription", w.subscription)
		r.mu.Lock()
		h := r.halted[w]
		h.disabled = false
		if removed[w.node] > 0 {
			h.looks = 1
		}
		r.halted[w] = h
		r.mu.Unlock()
	}
}

// firstLook counts a look that has removed nothing; true for the first.
func (r *Waiter) firstLook(w worker) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.halted[w]
	if !h.disabled || h.misses && r.carrying[w.node] {
		return false
	}
	h.looks++
	r.halted[w] = h
	return h.looks == 1
}

// enabled forgets that the subscriptions of these links were halted.
func (r *Waiter) enabled(links []linkheal.Stopped) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range links {
		delete(r.halted, worker{l.To, l.Subscription})
	}
}
