package wait

import (
	"context"
	"slices"

	"healer/internal/workflow/linkheal"
	"healer/postgres/engine"
	"healer/topology"
)

// maxPolls is the number of unsuccessful polls after which the wait for a disabled subscription fails.
const maxPolls = 5

// barrier waits for replication to catch up, and keeps waiting when a subscription gets disabled, so that polls can unblock it.
//
// With disable_on_error, PostgreSQL disables a subscription at the first failure of its apply worker. A poll enables it again
// after removing a blocking row, and once even without that, in case the cause was a broken connection. If that does not help,
// the wait ends with an error that names the subscription, which stays disabled.
func (r *Waiter) barrier(ctx context.Context, pairs []engine.Pair) error {
	return linkheal.AwaitEnabled(ctx, r.engine.Barrier, pairs, r.recordHalted)
}

// halted is a subscription that PostgreSQL has disabled during a wait.
type halted struct {
	// disabled is true until it is enabled again.
	disabled bool
	// polls counts the polls since a row was last removed for the subscription, or since it last made progress.
	polls int
	// misses is true if the worker failed because of a missing row rather than a blocking one. at is its progress at that time.
	misses bool
	at     topology.LSN
}

// recordHalted records a subscription that PostgreSQL has disabled. It returns true after maxPolls unsuccessful polls.
func (r *Waiter) recordHalted(by *engine.Halted) (giveUp bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := worker{by.Node, by.Subscription}
	h := r.halted[w]
	h.disabled, h.misses = true, by.Engine != ""
	if h.misses && (r.replaying[w.node] || by.At > h.at) {
		h.polls, h.at = 0, by.At
	}
	r.halted[w] = h
	return h.polls >= maxPolls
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

// blockedByRow omits the workers that failed because of a missing row. No row must be removed for those.
func (r *Waiter) blockedByRow(workers []worker) []worker {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(workers), func(w worker) bool { return r.halted[w].misses })
}

// SetReplaying records whether a laggard's gap is still being replayed. Spock's apply workers fail on changes to missing rows,
// so enabling the subscription does not help until the replay is done.
func (r *Waiter) SetReplaying(node string, still bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replaying[node] = still
}

// resume enables the workers' disabled subscriptions: on nodes where rows were just removed, and otherwise as
// countPoll says.
func (r *Waiter) resume(ctx context.Context, workers []worker, removed map[string]int) {
	for _, w := range workers {
		if removed[w.node] == 0 && !r.countPoll(w) {
			continue
		}
		enable := r.engine.Resume
		if r.Supply != nil {
			enable = r.Supply
		}
		done, err := enable(ctx, w.node, w.subscription)
		if err != nil || !done {
			continue // tried again at the next poll
		}
		r.Log.Warn("re-enabling a subscription that PostgreSQL disabled after an error", "node", w.node, "subscription", w.subscription)
		r.mu.Lock()
		h := r.halted[w]
		h.disabled = false
		if removed[w.node] > 0 {
			h.polls = 1
		}
		r.halted[w] = h
		r.mu.Unlock()
	}
}

// countPoll counts a poll that removed no row, and reports whether enabling the subscription may help.
func (r *Waiter) countPoll(w worker) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	h := r.halted[w]
	if !h.disabled || h.misses && r.replaying[w.node] {
		return false
	}
	h.polls++
	r.halted[w] = h
	return h.polls == 1 || h.misses && r.Supply != nil
}

// enabled forgets that the subscriptions of these links were halted.
func (r *Waiter) enabled(links []linkheal.Stopped) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range links {
		delete(r.halted, worker{l.To, l.Subscription})
	}
}
