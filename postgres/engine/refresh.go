package engine

import (
	"context"
	"slices"

	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// offeredSQL lists the tables that a refresh would find (fetch_table_list in subscriptioncmds.c).
const offeredSQL = `SELECT coalesce(jsonb_agg(DISTINCT jsonb_build_object('schema', n.nspname, 'name', c.relname)), '[]')
	FROM pg_get_publication_tables(VARIADIC (SELECT array_agg(pubname::text) FROM pg_publication WHERE pubname = ANY ($1))) t
	JOIN pg_class c ON c.oid = t.relid JOIN pg_namespace n ON n.oid = c.relnamespace`

// unsubscribedSQL lists the tables that are not in subscription $1, or were added to it after the mark $2 (a record of the
// refresh on the server) was created.
const unsubscribedSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname)), '[]')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid >= 16384 AND coalesce((
		SELECT age(r.xmin) BETWEEN 0 AND (SELECT coalesce(max(age(o.xmin)), -1) FROM pg_replication_origin o WHERE o.roname = $2)
		FROM pg_subscription_rel r WHERE r.srrelid = c.oid AND r.srsubid = $1::bigint::oid), true)`

// Unreceived returns, sorted, the node's tables that silently receive no changes from the provider. With native replication,
// these are published, but the subscription has not been refreshed for them, or Refresh has not finished. With pglogical or
// Spock, they are in the node's replication sets but not in the provider's.
func (e *Engine) Unreceived(ctx context.Context, node, provider string) ([]topology.TableName, error) {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return nil, err
	}
	from, t, err := e.at(ctx, provider)
	if err != nil {
		return nil, err
	}
	var out []topology.TableName
	if t.Decodable() {
		out, err = unrefreshed(ctx, s, from, sub)
	} else {
		out, err = e.unsent(ctx, node, provider, sub.Publications)
	}
	slices.SortFunc(out, topology.TableName.Compare)
	return slices.Compact(out), err
}

// Absent returns, sorted, the tables that the provider publishes to the node but that do not exist there. With pglogical or
// Spock it returns none.
func (e *Engine) Absent(ctx context.Context, node, provider string) ([]topology.TableName, error) {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return nil, err
	}
	from, t, err := e.at(ctx, provider)
	if err != nil || !t.Decodable() {
		return nil, err
	}
	var all, offered []topology.TableName
	if err := s.JSON(ctx, &all, unsubscribedSQL, int64(0), ""); err != nil { // no subscription has that id
		return nil, err
	}
	err = from.JSONOfTables(ctx, &offered, offeredSQL, sub.Publications)
	return slices.SortedFunc(slices.Values(without(offered, all)), topology.TableName.Compare), err
}

func unrefreshed(ctx context.Context, s, provider *postgres.Server, sub Subscription) ([]topology.TableName, error) {
	var others, offered []topology.TableName
	err := s.JSON(ctx, &others, unsubscribedSQL, int64(sub.ID), mark.Refresh(s.Database(), provider.Name()))
	if err != nil || len(others) == 0 {
		return nil, err
	}
	err = provider.JSONOfTables(ctx, &offered, offeredSQL, sub.Publications)
	return without(others, without(others, offered)), err
}

func (e *Engine) unsent(ctx context.Context, node, provider string, sets []string) ([]topology.TableName, error) {
	ours, err := e.sends(ctx, node, sets)
	if err != nil {
		return nil, err
	}
	theirs, err := e.sends(ctx, provider, sets)
	if err != nil {
		return nil, err
	}
	return without(ours.tableNames(), theirs.tableNames()), nil
}

// Refresh makes a native subscription receive all published tables from now on. It copies no data, because in a mesh each row
// would arrive from every provider. A mark keeps the new tables listed by Unreceived until Refreshed is called.
func (e *Engine) Refresh(ctx context.Context, node, provider string) error {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return err
	}
	err = s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		return markOnce(ctx, tx, mark.Refresh(s.Database(), provider))
	})
	if err != nil {
		return err
	}
	conn, err := s.Session(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	// It cannot run in a transaction. For the search path see postgres.DDL.
	err = conn.Exec(ctx, "SET search_path TO DEFAULT; SET statement_timeout = '5min'").Close()
	if err == nil {
		err = conn.Exec(ctx, "ALTER SUBSCRIPTION "+postgres.Ident(sub.Name)+" REFRESH PUBLICATION WITH (copy_data = false)").Close()
	}
	return postgres.Wrap(node, err)
}

// Refreshed records that the node now has the rows that it missed before Refresh.
func (e *Engine) Refreshed(ctx context.Context, node, provider string) error {
	s, err := e.server(node)
	if err != nil {
		return err
	}
	return e.ForgetMark(ctx, node, provider, mark.Refresh(s.Database(), provider))
}
