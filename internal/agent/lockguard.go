package agent

import (
	"context"
	"fmt"
	"time"

	"healer/internal/data/server/access"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// locksEvery is how often the advisory locks are checked while no node is lost or fenced. Otherwise that happens each second.
const locksEvery = 30 * time.Second

// guardLocks keeps other roles from holding up plans by taking Healer's advisory locks on the agent's own server.
func (c *selfChecks) guardLocks(ctx context.Context, o *observer) {
	next := time.Now().Add(locksEvery)
	for postgres.Pause(ctx, time.Second) == nil {
		if time.Now().Before(next) && !troubled(o.view.observation()) {
			continue
		}
		f := checkLocks(ctx, o)
		if c.set("locks", f) && f.Code != "" {
			o.log.Warn(f.Detail, "remedy", f.Remedy)
		}
		next = time.Now().Add(locksEvery)
		if f.Code != "" {
			next = time.Now()
		}
	}
}

// checkLocks ignores a server that does not answer, which the detector reports.
func checkLocks(ctx context.Context, o *observer) topology.Finding {
	ctx, cancel := context.WithTimeout(ctx, checkLimit)
	defer cancel()
	found, _ := access.ForeignLockHolders(ctx, o.servers[o.node], o.cfg.Names(), o.orders.policy().Mode == planner.ModeAuto)
	if len(found) == 0 {
		return topology.Finding{}
	}
	h := found[0]
	f := topology.Finding{
		Code:   "lock_taken",
		Detail: fmt.Sprintf("process %d of role %s on %s has taken an advisory lock that Healer needs for recoveries", h.PID, h.Role, o.node),
		Remedy: fmt.Sprintf("on %s: SELECT pg_terminate_backend(%d)", o.node, h.PID),
	}
	if h.Ended {
		f.Remedy = "Healer has terminated the session. If it keeps coming back, run on " + o.node + ": ALTER ROLE " + h.Role + " NOLOGIN"
	}
	return f
}
