package agent

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/config"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/catalog"
	"healer/internal/workflow/schemachange"
	"healer/postgres"
)

// carried is what the loop of deployments has last found, for a handover that must not leave a schema change behind.
type carried struct {
	mu sync.Mutex
	// pending is set while there is a plan to carry a change. One that is refused waits for a person, and does not count.
	pending bool
	// signs has, by node, the sign of the last schema of which nothing was left to carry.
	signs map[string]string
	// passes counts those that have decided.
	passes int
}

// noteCarried takes in the plans of a pass. Unless they are complete, more may follow.
func (d *deployments) noteCarried(plans []schemachange.Planned, complete bool) {
	c := &d.carried
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passes++
	if c.pending = !complete || slices.ContainsFunc(plans, func(p schemachange.Planned) bool { return p.Refusal == nil && !p.Plan.Empty() }); c.pending {
		return
	}
	if c.signs == nil {
		c.signs = map[string]string{}
	}
	for node, r := range d.question.Now {
		c.signs[node] = r.Schema.Sign
	}
}

func (c *carried) read() (pending bool, signs map[string]string, passes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pending, maps.Clone(c.signs), c.passes
}

// awaitCarried reports whether all that agents carry of the nodes' present schemas is on the other nodes before ctx ends. It
// calls waiting if that is not so at once.
func (d *deployments) awaitCarried(ctx context.Context, nodes []string, waiting func()) bool {
	if d.cfg.Schema.Heal != config.HealSchema || d.witness {
		return true
	}
	for began := time.Now(); ; {
		pending, signs, passes := d.carried.read()
		if !pending && !d.changedSince(ctx, nodes, signs, passes > 0) {
			return true
		}
		waiting()
		signal(d.stale)
		if postgres.Pause(ctx, min(max(time.Since(began)/10, catchUpSoonest), activePause)) != nil {
			return false
		}
	}
}

// changedSince reports whether one of the nodes has another schema than that of its sign. Changes of a node that takes no
// part in deployments, or is under maintenance, would be waited for in vain.
func (d *deployments) changedSince(ctx context.Context, nodes []string, signs map[string]string, decided bool) bool {
	ctx, cancel := context.WithTimeout(ctx, nodeLimit)
	defer cancel()
	changed, maintained := make([]bool, len(nodes)), d.orders.maintained()
	_ = parallel.Each(nodes, func(i int, node string) error {
		var sign string
		if was, known := signs[node]; (known || !decided) && !slices.Contains(maintained, node) {
			err := d.servers[node].JSON(ctx, &sign, "SELECT to_jsonb("+catalog.Sign()+")")
			changed[i] = err == nil && sign != was // nothing is carried from a node that does not answer
		}
		return nil
	})
	return slices.Contains(changed, true)
}
