package engine

import (
	"context"
	"slices"
	"strings"

	"healer/topology"
)

// Replica describes how a node receives a table from another node.
type Replica struct {
	topology.TableName
	// Columns are the columns that are sent; nil means all that are stored.
	Columns []string
	// Filter is the row filter, with unqualified columns; empty means all rows.
	Filter string
	// Omits lists the operations that are not published. If there are any, the nodes' rows may differ on purpose.
	Omits []string
}

// Replicas returns the tables that the node receives from the provider, with their columns and row filters. If a table is in
// several publications, the node receives the union of what they send.
func (e *Engine) Replicas(ctx context.Context, node, provider string) ([]Replica, error) {
	ready, _, err := e.Subscribed(ctx, node, provider)
	return ready, err
}

// Subscribed returns the results of Replicas and Unready from a single read, so that a table whose initial copy finishes
// meanwhile is not missed by both.
func (e *Engine) Subscribed(ctx context.Context, node, provider string) (ready []Replica, copying []topology.TableName, err error) {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return nil, nil, err
	}
	tables, err := e.tablesOf(ctx, s, sub.ID)
	if err != nil {
		return nil, nil, err
	}
	lines, err := e.sends(ctx, provider, sub.Publications)
	if err != nil {
		return nil, nil, err
	}
	sent := lines.byTable()
	for _, name := range tables.Ready {
		if r, ok := sent[name].replica(name); ok {
			ready = append(ready, r)
		}
	}
	return ready, tables.Unready, nil
}

// Received returns the tables that the node receives through any subscription. It asks no other node.
func (e *Engine) Received(ctx context.Context, node string) (out []topology.TableName, _ error) {
	s, err := e.server(node)
	if err != nil {
		return nil, err
	}
	subs, err := e.subscriptions(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, sub := range subs {
		tables, err := e.tablesOf(ctx, s, sub.ID)
		if err != nil {
			return nil, err
		}
		out = append(out, without(tables.Ready, out)...)
	}
	return out, nil
}

// Unready returns the tables whose initial copy from the provider is not finished.
func (e *Engine) Unready(ctx context.Context, node, provider string) ([]topology.TableName, error) {
	s, sub, err := e.subscriptionTo(ctx, node, provider)
	if err != nil {
		return nil, err
	}
	tables, err := e.tablesOf(ctx, s, sub.ID)
	return tables.Unready, err
}

// replica combines the entries, which must all be for the named table. It returns false if there are none, which means that the
// table is no longer published.
func (p published) replica(name topology.TableName) (Replica, bool) {
	r := Replica{TableName: name}
	var filters []string
	var sent shape
	for i, s := range p {
		sent.Insert, sent.Update = sent.Insert || s.Insert, sent.Update || s.Update
		sent.Delete, sent.Truncate = sent.Delete || s.Delete, sent.Truncate || s.Truncate
		if i == 0 {
			r.Columns = s.Columns
		} else if len(s.Columns) != len(r.Columns) {
			r.Columns = nil // PostgreSQL refuses different lists
		}
		filters = append(filters, s.Filter)
	}
	if len(filters) == 0 {
		return r, false
	}
	for _, op := range []struct {
		name string
		sent bool
	}{{"INSERT", sent.Insert}, {"UPDATE", sent.Update}, {"DELETE", sent.Delete}, {"TRUNCATE", sent.Truncate}} {
		if !op.sent {
			r.Omits = append(r.Omits, op.name)
		}
	}
	if !slices.Contains(filters, "") {
		slices.Sort(filters)
		r.Filter = strings.Join(slices.Compact(filters), " OR ")
	}
	return r, true
}
