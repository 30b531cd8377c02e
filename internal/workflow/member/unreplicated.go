package member

import (
	"context"
	"fmt"
	"slices"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// unreplicatedSQL finds what holds data and is not carried by logical replication.
const unreplicatedSQL = `WITH r AS (SELECT c.*, jsonb_build_object('schema', n.nspname, 'name', c.relname) AS name
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid >= 16384 AND c.relpersistence <> 't' AND NOT ` + ofHealer + `)
	SELECT jsonb_build_object(
		'objects', (SELECT count(*) FROM pg_largeobject_metadata),
		'views', (SELECT jsonb_agg(name ORDER BY oid) FROM r WHERE relkind = 'm' AND relispopulated),
		'tables', (SELECT jsonb_agg(name ORDER BY oid) FROM r c
			WHERE relkind IN ('r', 'p') AND NOT relispartition
			AND (c.oid IN (SELECT unnest(extconfig) FROM pg_extension) OR NOT ` + ofExtension + `) AND NOT EXISTS (
				SELECT FROM unnest($1::text[], $2::text[]) t(nsp, rel) JOIN pg_namespace n ON n.nspname = t.nsp
				JOIN pg_class p ON (p.relnamespace, p.relname) = (n.oid, t.rel) WHERE c.oid = coalesce(pg_partition_root(p.oid), p.oid))))`

// nameUnreplicated tells the operator what the node will not get, before anything is copied.
func (r *filling) nameUnreplicated(ctx context.Context) error {
	var found struct {
		Objects       int64
		Views, Tables []topology.TableName
	}
	schemas, tables := r.tableNames()
	if err := r.Servers[r.source].JSON(ctx, &found, unreplicatedSQL, schemas, tables); err != nil {
		return err
	}
	if found.Objects > 0 {
		r.note("%s has %d large objects, which PostgreSQL does not replicate: %s cannot read them. Keep such data in bytea columns", r.source, found.Objects, r.node)
	}
	if len(found.Tables) > 0 {
		r.note("these tables are not replicated, so %s does not get their rows: %s", r.node, someOf(found.Tables))
	}
	r.views = found.Views
	if len(r.views) > 0 && !r.journaled {
		r.note("materialized views are not replicated. These are refreshed once on %s; from then on, refresh them on every node: %s", r.node, someOf(r.views))
	}
	return nil
}

func someOf(tables []topology.TableName) string {
	const most = 20
	if len(tables) <= most {
		return names(tables)
	}
	return fmt.Sprintf("%s and %d more", names(tables[:most]), len(tables)-most)
}

// refreshViews refreshes the materialized views that are populated on the source. A view that reads another fails until that
// one is populated, so they are retried for as long as any succeeds. Remaining failures are only noted, because the mesh works
// without these views.
func (r *filling) refreshViews(ctx context.Context) error {
	left, failures := slices.Clone(r.views), map[topology.TableName]error{}
	for before := len(left) + 1; len(left) < before; {
		before = len(left)
		left = slices.DeleteFunc(left, func(v topology.TableName) bool {
			failures[v] = r.refresh(ctx, v)
			return failures[v] == nil
		})
	}
	for _, v := range left {
		r.note("materialized view %s could not be refreshed on %s: %v", v, r.node, failures[v])
	}
	return ctx.Err()
}

func (r *filling) refresh(ctx context.Context, view topology.TableName) error {
	conn, err := r.Servers[r.node].Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	// Its functions may rely on the database's own search path.
	return conn.Exec(ctx, "SET statement_timeout = 0; SET search_path = \"$user\", public; REFRESH MATERIALIZED VIEW "+schema.QuoteTable(view)).Close()
}
