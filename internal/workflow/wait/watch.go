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

// lockPoll is how often Watch looks.
const lockPoll = time.Second

// Server reports a lock that is waited for, and failures of apply workers. *postgres.Server
// satisfies it.
type Server interface {
	Name() string
	Waiting(ctx context.Context) (*topology.Fault, error)
	ApplyFailures(ctx context.Context) (map[string]int64, error)
}

// Lacks is engine.Engine's Lacking.
type Lacks func(ctx context.Context, node, subscription string) string

// Watch reports, every second, what holds up a run that acts on the servers; nil if nothing
// does, and at the end. It ends when the returned function is called.
//
// That is another session's lock, which only a person can judge, or an apply worker that keeps
// failing, for which only the server's log has the reason. The run continues by itself once that is
// over. lacks names what is missing on the node, the most common cause; it is empty if the cause is
// another one.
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
			found := heldUp(ctx, servers)
			if failed := fails.look(ctx, servers, lacks); found == nil {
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

// heldUp is the first lock that is waited for. Servers that do not answer are skipped.
func heldUp(ctx context.Context, servers []Server) *planner.Refusal {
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
