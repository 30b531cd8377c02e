package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// SourceOrigin returns the name of the replication origin under which the node applies
// the provider's transactions.
func (e *Engine) SourceOrigin(ctx context.Context, node, provider string) (string, error) {
	_, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return "", err
	}
	return sub.Origin, nil
}

// OriginMap maps the roident of each replication origin on the node to the node whose rows are written under it. Rows from a
// table's initial copy count as the provider's, and a repaired row as that of the node whose version won. Replication origins
// that belong to no node are omitted. The node's own rows have roident 0.
func (e *Engine) OriginMap(ctx context.Context, node string) (map[uint32]string, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return nil, err
	}
	subs, err := e.subscriptions(ctx, s)
	if err != nil {
		return nil, err
	}
	e.providers.await(ctx, node, subs)
	byID := make(map[uint32]string)
	for _, sub := range subs {
		byID[sub.ID] = e.providers.of(node, sub)
	}
	var idents map[string]uint32
	const sql = `SELECT coalesce(jsonb_object_agg(roname, roident::bigint), '{}') FROM pg_replication_origin`
	if err := s.JSON(ctx, &idents, sql); err != nil {
		return nil, err
	}
	authors := make(map[uint32]string)
	for name, ident := range idents {
		author, ok := mark.ParseRepair(name)
		if !ok {
			id, _ := t.Author(name, subs)
			author = byID[id]
		}
		if author != "" {
			authors[ident] = author
		}
	}
	for _, sub := range subs {
		if author := byID[sub.ID]; sub.Writer != 0 && author != "" {
			authors[sub.Writer] = author
		}
	}
	return authors, nil
}

const tablesSQL = `SELECT json_build_object('ready', coalesce(json_agg(t ORDER BY r.schema, r.name) FILTER (WHERE r.ready), '[]'),
		'unready', coalesce(json_agg(t ORDER BY r.schema, r.name) FILTER (WHERE r.ready IS NOT TRUE), '[]'))
	FROM (%s) AS r, LATERAL (SELECT r.schema, r.name) t`

// subscribed lists the tables of a subscription, split by whether their initial copy is finished.
type subscribed struct {
	Ready   []topology.TableName `json:"ready"`
	Unready []topology.TableName `json:"unready"`
}

// unknown returns those of the tables that the subscription does not know.
func (s subscribed) unknown(tables []topology.TableName) []topology.TableName {
	return without(tables, slices.Concat(s.Ready, s.Unready))
}

// Tables returns the tables that the node receives through the subscription, without
// those whose initial copy is not finished: the copy will include their changes, and
// Observe reports them.
func (e *Engine) Tables(ctx context.Context, node string, sub topology.Subscription) ([]topology.TableName, error) {
	tables, err := e.tablesOn(ctx, node, sub.ID)
	return tables.Ready, err
}

// Unknown returns the tables that other receives, but that are missing from node's subscription to the same
// publications of the same provider. Either node lacks them, or they were published after its last refresh. If the
// publications differ, it returns nothing.
func (e *Engine) Unknown(ctx context.Context, node string, sub topology.Subscription, other string, theirs topology.Subscription) ([]topology.TableName, error) {
	if !samePublications(sub.Publications, theirs.Publications) {
		return nil, nil
	}
	got, err := e.Tables(ctx, other, theirs)
	if err != nil {
		return nil, err
	}
	own, err := e.tablesOn(ctx, node, sub.ID)
	return own.unknown(got), err
}

// ReceivedBy takes each node's subscription to one provider. For each node it returns its Tables, plus the other nodes' tables
// that are Unknown to it. It reads all nodes in parallel.
func (e *Engine) ReceivedBy(ctx context.Context, subs map[string]topology.Subscription) (map[string][]topology.TableName, error) {
	nodes := slices.Sorted(maps.Keys(subs))
	tables := make([]subscribed, len(nodes))
	group, ctx := errgroup.WithContext(ctx)
	for i, node := range nodes {
		group.Go(func() (err error) {
			tables[i], err = e.tablesOn(ctx, node, subs[node].ID)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	out := make(map[string][]topology.TableName, len(nodes))
	for i, node := range nodes {
		own := tables[i]
		for j, other := range nodes {
			if j != i && samePublications(subs[node].Publications, subs[other].Publications) {
				own.Ready = append(slices.Clip(own.Ready), own.unknown(tables[j].Ready)...)
			}
		}
		out[node] = own.Ready
	}
	return out, nil
}

func samePublications(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

// receives returns the tables that peer receives from author, plus those that it would receive if it had them, judging
// by what node receives.
func (e *Engine) receives(ctx context.Context, peer *postgres.Server, from Subscription, node, author string) ([]topology.TableName, error) {
	has, err := e.tablesOf(ctx, peer, from.ID)
	if err != nil {
		return nil, err
	}
	need := has.Ready
	s, own, err := e.subscriptionTo(ctx, node, author)
	switch {
	case postgres.Is(err, "no_subscription"):
		return need, nil
	case err != nil:
		return nil, err
	case !samePublications(own.Publications, from.Publications):
		return need, nil
	}
	here, err := e.tablesOf(ctx, s, own.ID)
	if slices.Contains(need, schema.Journal()) { // DDL that the peer has not applied may have renamed or dropped the others
		need = without(need, without(need, here.Ready))
	}
	return append(need, has.unknown(here.Ready)...), err
}

func (e *Engine) tablesOn(ctx context.Context, node string, id uint32) (subscribed, error) {
	return withServer(e, node, func(s *postgres.Server) (subscribed, error) { return e.tablesOf(ctx, s, id) })
}

// tablesOf reads the tables of a subscription.
func (e *Engine) tablesOf(ctx context.Context, s *postgres.Server, id uint32) (tables subscribed, err error) {
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return tables, err
	}
	if err := s.JSON(ctx, &tables, fmt.Sprintf(tablesSQL, t.Tables("$1::bigint")), int64(id)); err != nil {
		return tables, fmt.Errorf("cannot list the tables of the subscription with OID %d: %w", id, err)
	}
	return tables, nil
}
