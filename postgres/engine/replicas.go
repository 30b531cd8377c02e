package engine

import (
	"context"
	"slices"
	"strings"

	"healer/topology"
)

// Replica is how a node receives a table from another.
type Replica struct {
	topology.TableName
	// Columns are the columns that are sent; nil means all that are stored.
	Columns []string
	// Filter is the row filter, with unqualified columns; empty means all rows.
	Filter string
	// Omits are the operations that are not sent: then the nodes' rows differ on purpose.
	Omits []string
}

// Replicas returns the tables that the node receives from the provider, with their
// columns and filters: several publications of one table send everything that any of them
// sends.
func (e *Engine) Replicas(ctx context.Context, node, provider string) ([]Replica, error) {
	ready, _, err := e.Subscribed(ctx, node, provider)
	return ready, err
}

// Subscribed returns Replicas and Unready from one reading, so that a table whose initial copy ends meanwhile is in
// one of them.
func (e *Engine) Subscribed(ctx context.Context, node, provider string) (ready []Replica, copying []topology.TableName, err error) {
	s, sub, err := e.reading(ctx, node, provider)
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
	s, sub, err := e.reading(ctx, node, provider)
	if err != nil {
		return nil, err
	}
	tables, err := e.tablesOf(ctx, s, sub.ID)
	return tables.Unready, err
}

// replica merges the entries, which are all of that table; false if there is none: it is no longer published.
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
