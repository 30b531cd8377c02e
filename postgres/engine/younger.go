package engine

import (
	"context"
	"slices"

	"healer/postgres"
	"healer/topology"
)

// beforeGapSQL selects those of the transactions $5 that committed before a gap began. The gap's first transaction is the first
// one from id $3 on that has the replication origin $1 or $2 and is later than $4. Both the id and the timestamp must be lower,
// because neither is reliable alone: ids are assigned before the commit, and the timestamps come from two clocks.
const beforeGapSQL = `SELECT coalesce(jsonb_agg(j), '[]') FROM unnest($5::bigint[]) j, (
		SELECT x.id, c.timestamp AS at
		FROM (SELECT generate_series($3::bigint, pg_snapshot_xmax(pg_current_snapshot())::text::bigint - 1) AS id) x,
			LATERAL pg_xact_commit_timestamp_origin(greatest(x.id % 4294967296, 3)::text::xid) c
		WHERE c.roident IN ((SELECT roident FROM pg_replication_origin WHERE roname = $1), $2::bigint::oid)
		AND c.timestamp > $4::timestamptz LIMIT 1) gap
	WHERE j < gap.id AND pg_xact_commit_timestamp((j % 4294967296)::text::xid) < gap.at`

// clearYounger removes from Schema.Younger the tables that were published after the slot's position but before the gap. The
// laggards already have those of their changes that cannot be decoded.
func (e *Engine) clearYounger(ctx context.Context, obs topology.Observation, origin string, views []*tableView) error {
	return e.eachReader(ctx, obs, origin, func(ctx context.Context, i int, s *postgres.Server, sub topology.Subscription) error {
		n, v := obs.Nodes[i], views[i]
		for slot, tables := range n.Schema.Younger {
			if len(tables) == 0 {
				continue
			}
			since, err := e.oldestCommit(ctx, obs, n.Name, origin)
			if err != nil {
				return err
			}
			lines, age := v.decoded[slot].byTable(), v.Slots[slot]
			var joined, before []int64
			for _, t := range tables {
				for _, l := range lines[t] {
					joined = append(joined, v.Now-l.Age)
				}
			}
			if err := slow(ctx, s, &before, beforeGapSQL, sub.Origin, writer(sub), v.Now-age, since, joined); err != nil {
				return err
			}
			n.Schema.Younger[slot] = slices.DeleteFunc(tables, func(t topology.TableName) bool {
				return slices.ContainsFunc(lines[t], func(l shape) bool {
					// pgoutput fails on WAL that is older than the publication itself.
					return slices.Contains(before, v.Now-l.Age) && (v.plugged || v.Publications[l.Publication] > age)
				})
			})
		}
		return nil
	})
}
