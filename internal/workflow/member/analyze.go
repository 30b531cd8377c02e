package member

import (
	"context"
	"slices"
	"strings"

	"healer/internal/sql/schema"
	"healer/topology"
)

// analyze gives the planner statistics before the node can get clients. Autovacuum would take a while, and skips partitioned tables.
func (r *filling) analyze(ctx context.Context) error {
	var tables []topology.TableName
	err := r.Servers[r.node].JSON(ctx, &tables, presentSQL+" AND c.oid >= 16384 AND NOT c.relispartition AND c.relpersistence = 'p' AND NOT "+ofHealer)
	for batch := range slices.Chunk(append(tables, r.views...), analyzedAtOnce) {
		names := make([]string, len(batch))
		for i, t := range batch {
			names[i] = schema.QuoteTable(t)
		}
		if err == nil {
			err = r.load(ctx, "ANALYZE "+strings.Join(names, ", "))
		}
	}
	if err != nil {
		r.note("run ANALYZE on %s: %v", r.node, err)
	}
	return ctx.Err()
}

// analyzedAtOnce keeps a transaction's locks few.
const analyzedAtOnce = 20
