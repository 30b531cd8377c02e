package wait

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"healer/internal/data/migration/ddl"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// An apply worker is reported once it has failed minFailures times over at least minFailing, with no break as long as maxPause.
// It is not reported sooner because it retries after wal_retrieve_retry_interval (5 s by default), and a recovery may have
// removed the blocking rows by then.
const (
	minFailures = 3
	minFailing  = 10 * time.Second
	maxPause    = 15 * time.Second
)

// countLimit is the time limit for reading the counts of all servers.
const countLimit = 3 * time.Second

// worker is the apply worker of a node's subscription.
type worker struct{ node, subscription string }

func (w worker) compare(x worker) int {
	return cmp.Or(strings.Compare(w.node, x.node), strings.Compare(w.subscription, x.subscription))
}

// failureCounter is a server that counts the failures of its apply workers.
type failureCounter interface {
	ApplyFailures(ctx context.Context) (map[string]int64, error)
}

// countFailures queries the servers in parallel, and returns the failure count of each apply worker on those that answer.
func countFailures(ctx context.Context, servers map[string]failureCounter) map[worker]int64 {
	ctx, cancel := context.WithTimeout(ctx, countLimit)
	defer cancel()
	out := map[worker]int64{}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for node, server := range servers {
		asking.Go(func() {
			counts, _ := server.ApplyFailures(ctx) // a node that does not answer is asked again next time
			mu.Lock()
			defer mu.Unlock()
			for subscription, n := range counts {
				out[worker{node, subscription}] = n
			}
		})
	}
	asking.Wait()
	return out
}

// failing are the apply workers that have failed since Watch began.
type failing map[worker]*failures

type failures struct {
	// first is the worker's failure count at the start, and last its current count.
	first, last int64
	// began is when first was read, and since when the count last increased.
	began, since time.Time
}

// poll returns the refusal for an apply worker that keeps failing; nil if there is none.
func (f failing) poll(ctx context.Context, servers []Server, lacks Lacks) (found *planner.Refusal) {
	counters := map[string]failureCounter{}
	for _, s := range servers {
		counters[s.Name()] = s
	}
	for w, n := range countFailures(ctx, counters) {
		r := f.seen(w, n, time.Now())
		if r == nil {
			continue
		}
		what := lacks(ctx, w.node, w.subscription)
		if strings.Contains(what, ddl.AsidePrefix) { // the schema plan that renamed the object will apply these changes, or report why not
			continue
		}
		if what != "" {
			r.Why += ": " + w.node + " has no " + what
			r.Remedy = "create it on " + w.node + " as it is on the other nodes; Healer then continues automatically"
		}
		if found == nil || r.Why < found.Why {
			found = r
		}
	}
	return found
}

// seen records how often a worker has failed by now, and returns a refusal if it keeps failing.
func (f failing) seen(w worker, n int64, now time.Time) *planner.Refusal {
	known := f[w]
	switch {
	case known == nil || n < known.last || now.Sub(known.since) >= maxPause && n == known.last:
		f[w] = &failures{first: n, last: n, began: now, since: now}
		return nil
	case n > known.last:
		known.last, known.since = n, now
	}
	if known.last-known.first < minFailures || now.Sub(known.began) < minFailing {
		return nil
	}
	return &planner.Refusal{
		Reason: planner.ApplyFails, Node: w.node, Wait: true,
		Why: fmt.Sprintf("on %s the apply worker of subscription %s keeps failing, and Healer cannot continue until it catches up", w.node, w.subscription),
		Remedy: fmt.Sprintf("fix the error that the PostgreSQL log of %s shows; Healer then continues automatically. Do not delete a conflicting row: "+
			"the DELETE would replicate to all nodes (use healer link heal --dry-run)", w.node),
	}
}

// Refresh is like step.Nodes.Refresh. It also records the failure counts of the apply workers, so that the running plan's waits
// can recognise new failures.
func (r *Waiter) Refresh(ctx context.Context) (topology.Observation, error) {
	nodes := r.Alive(slices.Sorted(maps.Keys(r.Servers)))
	wanted, end := context.WithCancelCause(ctx)
	defer end(nil)
	var counting sync.WaitGroup
	defer counting.Wait()
	counting.Go(func() {
		for w, n := range r.applyFailures(wanted, nodes) {
			r.setFailures(w, n)
		}
	})
	obs, err := r.Nodes.Refresh(ctx)
	if slices.ContainsFunc(obs.Nodes, func(n topology.NodeState) bool { return !n.Reachable && slices.Contains(nodes, n.Name) }) {
		end(postgres.ErrUnwanted) // do not wait for the counts of an unreachable node
	}
	return obs, err
}

// setFailures records how often a worker has failed.
func (r *Waiter) setFailures(w worker, n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures[w] = n
}

// applyFailures returns how often each worker has failed, for the nodes that answer.
func (r *Waiter) applyFailures(ctx context.Context, nodes []string) map[worker]int64 {
	servers := map[string]failureCounter{}
	for _, node := range nodes {
		if server, err := r.Server(node); err == nil {
			servers[node] = server
		}
	}
	return countFailures(ctx, servers)
}

// failing returns the apply workers that have failed since the last poll.
func (f *Wait) failing(ctx context.Context, survivors []string) (out []worker) {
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
