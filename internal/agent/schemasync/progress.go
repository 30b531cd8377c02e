package schemasync

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"healer/config"
	"healer/internal/agent/observe"
	"healer/internal/concurrent/beat"
	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/catalog"
	"healer/internal/workflow/schemachange"
	"healer/postgres"
)

// signLimit is the timeout for reading the hash of a schema while the primary changes.
const signLimit = 2 * time.Second

// schemaProgress is what the loop last found. A handover reads it to wait until the primary's schema changes have
// reached the other nodes.
type schemaProgress struct {
	mu sync.Mutex
	// pending is true while there is a plan to apply a schema change. A refused plan does not count, because it waits
	// for an operator.
	pending bool
	// signs has, for each node, the hash of its schema (catalog.Sign) at the last time that no change was pending.
	signs map[string]string
	// passes counts the passes of the schema loop that have reached a decision.
	passes int
}

// noteProgress records the plans that one pass of the schema loop has made. If complete is false, more plans may
// follow, so changes count as pending.
func (d *Loop) noteProgress(plans []schemachange.Planned, complete bool) {
	c := &d.progress
	c.mu.Lock()
	defer c.mu.Unlock()
	c.passes++
	c.pending = !complete || slices.ContainsFunc(plans, func(p schemachange.Planned) bool {
		return p.Refusal == nil && !p.Plan.Empty()
	})
	if c.pending {
		return
	}
	if c.signs == nil {
		c.signs = map[string]string{}
	}
	for node, r := range d.question.Now {
		c.signs[node] = r.Schema.Sign
	}
}

func (c *schemaProgress) read() (pending bool, signs map[string]string, passes int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pending, maps.Clone(c.signs), c.passes
}

// AwaitSchemasReplicated waits until the current schemas of the given nodes have reached the other nodes, as far as
// agents replicate them. It returns false if ctx ends first.
func (d *Loop) AwaitSchemasReplicated(ctx context.Context, nodes []string) bool {
	if d.Config.Schema.Heal != config.HealSchema || d.Witness {
		return true
	}
	for began := time.Now(); ; {
		pending, signs, passes := d.progress.read()
		if !pending && !d.changedSince(ctx, nodes, signs, passes > 0) {
			return true
		}
		beat.Signal(d.stale)
		if postgres.Pause(ctx, min(max(time.Since(began)/10, 10*time.Millisecond), observe.ActivePause)) != nil {
			return false
		}
	}
}

// changedSince reports whether the schema of one of the nodes no longer has the hash in signs. It ignores nodes that
// take no part in schema plans or are under maintenance, because their changes would never be applied elsewhere.
func (d *Loop) changedSince(ctx context.Context, nodes []string, signs map[string]string, decided bool) bool {
	ctx, cancel := context.WithTimeout(ctx, signLimit)
	defer cancel()
	changed := make([]bool, len(nodes))
	maintained := d.Snapshot().Orders.Policy.Maintenance
	_ = parallel.Each(nodes, func(i int, node string) error {
		var sign string
		if was, known := signs[node]; (known || !decided) && !slices.Contains(maintained, node) {
			err := d.Servers[node].JSON(ctx, &sign, "SELECT to_jsonb("+catalog.Sign()+")")
			changed[i] = err == nil && sign != was // changes of an unreachable node cannot be replicated
		}
		return nil
	})
	return slices.Contains(changed, true)
}
