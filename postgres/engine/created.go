package engine

import (
	"context"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// createdSQL begins a query for tables by the transaction that created them, which is a.xmin: nothing alters a system
// column.
const createdSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname)), '[]')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1 WHERE c.relkind IN ('r', 'p') AND `

// createdUnderSQL selects the tables that were created under the replication origin with the name $1 or the id $2.
const createdUnderSQL = createdSQL + `CASE WHEN current_setting('track_commit_timestamp')::boolean THEN
	(pg_xact_commit_timestamp_origin(a.xmin)).roident
		IN ((SELECT roident FROM pg_replication_origin WHERE roname = $1), nullif($2::bigint, 0)::oid) END`

// createdBeforeSQL selects all tables but those that are younger than a mark with the prefix $1.
const createdBeforeSQL = createdSQL + `NOT EXISTS (SELECT FROM pg_replication_origin o
	WHERE starts_with(o.roname, $1) AND age(a.xmin) BETWEEN 0 AND age(o.xmin))`

// createdInGap returns the tables that the lost node's queued DDL has created on the source, and that the target did
// not have when its recovery began. They need not be decodable, because the recovery compares all their rows.
// It cannot do that with a row filter or a column list.
func (e *Engine) createdInGap(ctx context.Context, source, target, lost string) ([]topology.TableName, error) {
	s, sub, err := e.subscriptionTo(ctx, source, lost)
	if err != nil {
		return nil, err
	}
	d, err := e.dialectOf(ctx, s)
	if err != nil {
		return nil, err
	}
	sql := createdUnderSQL + " AND NOT " + schema.Filtered(d.Extension())
	var created, had []topology.TableName
	if err := s.JSON(ctx, &created, sql, sub.Origin, int64(sub.Writer)); err != nil || len(created) == 0 {
		return nil, err
	}
	return withServer(e, target, func(t *postgres.Server) ([]topology.TableName, error) {
		err := t.JSON(ctx, &had, createdBeforeSQL, mark.GapsOf(t.Database(), lost))
		return without(created, had), err
	})
}

// admitCreated makes the tables of createdInGap count as decodable in the Schema of each possible source.
func (e *Engine) admitCreated(ctx context.Context, obs topology.Observation, origin string) error {
	return e.eachReader(ctx, obs, origin, func(ctx context.Context, i int, _ *postgres.Server, _ topology.Subscription) error {
		n := obs.Nodes[i]
		if n.Engine == "" || !mayBeSource(obs, n.Name, origin) {
			return nil
		}
		for peer, tables := range n.Schema.Publishes {
			created, err := e.createdInGap(ctx, n.Name, peer, origin)
			if err != nil {
				return err
			}
			for _, name := range without(created, namesOf(tables)) {
				n.Schema.Publishes[peer] = append(n.Schema.Publishes[peer], topology.Table{TableName: name})
			}
			for _, slot := range n.Slots {
				if younger := n.Schema.Younger[slot.Name]; slot.To == peer && len(younger) > 0 {
					n.Schema.Younger[slot.Name] = without(younger, created)
				}
			}
		}
		return nil
	})
}

// despiteDDL returns those of the tables, which the source does not publish, that queued DDL in the gap does not
// explain. It may have created a table, or renamed or dropped it: the replay follows that.
func (e *Engine) despiteDDL(
	ctx context.Context, source, target, lost string, tables []topology.TableName,
) (left []topology.TableName, _ error) {
	if len(tables) == 0 {
		return nil, nil
	}
	created, err := e.createdInGap(ctx, source, target, lost)
	if err != nil {
		return nil, err
	}
	described, err := readColumns(ctx, e.servers[source], without(tables, created))
	for _, t := range described {
		if !t.Missing {
			left = append(left, t.TableName)
		}
	}
	return left, err
}
