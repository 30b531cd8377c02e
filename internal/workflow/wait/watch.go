package wait

import (
	"context"
	"errors"
	"sync"
	"time"

	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// lockPoll is how often Watch polls the servers.
const lockPoll = time.Second

// Server reports lock waits and the failures of apply workers. *postgres.Server satisfies it.
type Server interface {
	Name() string
	Waiting(ctx context.Context) (*topology.Fault, error)
	ApplyFailures(ctx context.Context) (map[string]int64, error)
}

// Lacks names the object that a subscription's node is missing. It is the type of engine.Engine.Lacking.
type Lacks func(ctx context.Context, node, subscription string) string

// Watch calls report every second with whatever is blocking a running plan on the servers. It passes nil if nothing is, and at
// the end. It stops when the returned function is called.
//
// A run can be blocked by another session's lock, which only an operator can judge, or by an apply worker that keeps failing,
// for a reason that only the server log shows. The run continues by itself once the cause is gone. lacks names an object that
// is missing on the node, which is the most common cause, or returns "".
func Watch(ctx context.Context, servers []Server, lacks Lacks, report func(*planner.Refusal)) (end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		tick := time.NewTicker(lockPoll)
		defer tick.Stop()
		fails := failing{}
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
			found := firstLockWait(ctx, servers)
			if failed := fails.poll(ctx, servers, lacks); found == nil {
				found = failed
			}
			if ctx.Err() == nil {
				report(found)
			}
		}
	})
	return func() {
		cancel()
		watching.Wait()
		report(nil)
	}
}

// firstLockWait returns the refusal for the first lock wait on any server. Servers that do not answer are skipped.
func firstLockWait(ctx context.Context, servers []Server) *planner.Refusal {
	for _, s := range servers {
		if f, err := s.Waiting(ctx); err == nil && f != nil {
			return Locked(f)
		}
	}
	return nil
}

// Locked is the refusal of a plan because a table is locked; nil for any other error.
func Locked(err error) *planner.Refusal {
	f, ok := errors.AsType[*topology.Fault](err)
	if !ok || f.Code != postgres.CodeLocked {
		return nil
	}
	return &planner.Refusal{Reason: planner.TableLocked, Node: f.Node, Why: f.Err.Error(), Remedy: f.Hint, Wait: true}
}

// Servers picks the servers of these nodes.
func Servers(all map[string]*postgres.Server, nodes []string) []Server {
	out := make([]Server, len(nodes))
	for i, n := range nodes {
		out[i] = all[n]
	}
	return out
}
