package engine

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"healer/internal/data/server/schema"
	"healer/postgres"
	"healer/topology"
)

// EnsurePublication creates the publications that are needed to decode the node's WAL for
// any peer, and returns whether it changed one: older WAL is decoded with the
// publications as they were.
//
// If the publications that the peers subscribe to publish every table as the other
// providers do, none is created. Otherwise `healer` has exactly the replicated tables,
// with the row filters and column lists of their providers, and `healer_inserts` those
// without a replica identity here. While a peer or another provider cannot be read, no
// table is removed. If providers publish a table differently, so that one publication
// cannot serve for both, that is a fault ("publications_differ").
func (e *Engine) EnsurePublication(ctx context.Context, node string) (changed bool, err error) {
	changed, _, err = e.CheckPublication(ctx, node)
	return changed, err
}

// CheckPublication does the same, and reports whether all nodes could be read for that.
func (e *Engine) CheckPublication(ctx context.Context, node string) (changed, complete bool, err error) {
	s, err := e.server(node)
	if err != nil {
		return false, false, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || t.plugged() != nil {
		return false, err == nil, err // the log is decoded with its sets
	}
	want, complete, err := e.neededBy(ctx, node, !t.Decodable() && len(e.names) == 2)
	if err != nil {
		return false, false, err
	}
	err = s.Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error {
		if _, err := postgres.LockMarks(ctx, tx, "healer:publication:"+s.Database()); err != nil {
			return err
		}
		have, err := readOwn(ctx, tx)
		if err != nil {
			return err
		}
		if len(have) == 0 && want.served {
			return nil
		}
		lists, err := want.lists(ctx, tx, have, complete)
		if err != nil {
			return err
		}
		for _, name := range []string{pubAll, pubInserts} {
			did, err := setPublication(ctx, tx, name, have.of(name), lists[name])
			if changed = changed || did; err != nil {
				return err
			}
		}
		return nil
	})
	return changed && err == nil, complete && err == nil, err
}

// neededTables are the tables of a node that peers receive from other providers.
type neededTables struct {
	tables map[topology.TableName]shape
	// served is true if the node's own publications of the mesh are sufficient.
	served bool
}

// neededBy collects how every peer receives the tables of its other providers. complete
// is false if a node could not be read. With own, the node counts as a provider too: where there is no other, its log
// is still decoded for its history and for continuous comparison.
func (e *Engine) neededBy(ctx context.Context, node string, own bool) (w neededTables, complete bool, err error) {
	w = neededTables{tables: make(map[topology.TableName]shape), served: true}
	complete = true
	for _, peer := range e.names {
		if peer == node {
			continue
		}
		for _, author := range e.names {
			if author == node && !own || author == peer {
				continue
			}
			err := e.addNeeded(ctx, &w, node, peer, author)
			var fault *topology.Fault
			if errors.As(err, &fault) && fault.Code == "publications_differ" {
				return w, false, err
			}
			if ctx.Err() != nil {
				return w, false, err
			}
			if err != nil {
				e.log.Debug("it is unknown how a table is published", "node", node, "peer", peer, "author", author, "error", err)
				complete = false
			}
		}
	}
	return w, complete, nil
}

// addNeeded adds what peer receives from author.
func (e *Engine) addNeeded(ctx context.Context, w *neededTables, node, peer, author string) error {
	p, from, err := e.reading(ctx, peer, author)
	if err != nil {
		return err
	}
	need, err := e.receives(ctx, p, from, node, author)
	if err != nil {
		return err
	}
	_, d, err := e.at(ctx, node)
	if err != nil {
		return err
	}
	_, via, err := e.reading(ctx, peer, node)
	if err != nil {
		return err
	}
	sent, err := e.sends(ctx, author, from.Publications)
	if err != nil {
		return err
	}
	theirs := sent.byTable()
	if sent, err = e.sends(ctx, node, via.Publications); err != nil {
		return err
	}
	ours := sent.byTable()
	if !d.Decodable() {
		need = slices.SortedFunc(maps.Keys(theirs), topology.TableName.Compare) // subscribers have no list of what they receive
		if q := d.Queue(); q.Name != "" {
			w.tables[q] = shape{TableName: q, Insert: true}
		}
	}
	for _, t := range need {
		shape, ok := theirs[t].merge()
		if !ok {
			continue // no longer published
		}
		if !d.Decodable() {
			// A publication cannot express the filter of a replication set: the replay
			// applies it.
			shape.Sifted, shape.Filter = shape.Filter, ""
		}
		if old, twice := w.tables[t]; twice && !old.sameRows(shape) {
			return &topology.Fault{
				Class: topology.Permanent, Code: "publications_differ", Node: node,
				Hint: "publish the table with the same row filter and columns on every node",
				Err:  errors.New("table " + t.String() + " is published in different ways by its authors or for its subscribers"),
			}
		}
		w.tables[t] = shape
		here, ok := ours[t].merge()
		if !ok || !d.Decodable() || !whole(here) || !whole(shape) || here.Truncate != shape.Truncate {
			w.served = false
		}
	}
	return nil
}

// sameRows reports that both publish the same rows and columns.
func (s shape) sameRows(o shape) bool {
	return s.Filter == o.Filter && s.Sifted == o.Sifted && slices.Equal(s.Columns, o.Columns)
}

// merge returns how a subscriber to several publications receives a table, from its entries in them: each row that
// matches any of the filters.
func (p published) merge() (all shape, found bool) {
	for i, s := range p {
		if i == 0 {
			all = s
			continue
		}
		switch {
		case all.Filter == "" || s.Filter == "":
			all.Filter = ""
		case all.Filter != s.Filter:
			all.Filter = "(" + all.Filter + ") OR (" + s.Filter + ")"
		}
		all.Insert, all.Update = all.Insert || s.Insert, all.Update || s.Update
		all.Delete, all.Truncate = all.Delete || s.Delete, all.Truncate || s.Truncate
	}
	return all, len(p) > 0
}

// lists returns which table belongs in which publication. A filter or a column list must
// only use columns of the replica identity, or updates would fail here. The other
// provider publishes like this, so if the identity is the same here, that holds.
func (w neededTables) lists(ctx context.Context, tx postgres.Tx, have published, complete bool) (map[string][]shape, error) {
	here, err := readIdentities(ctx, tx, slices.Collect(maps.Keys(w.tables)))
	if err != nil {
		return nil, err
	}
	lists := make(map[string][]shape)
	for t, s := range w.tables {
		identity, exists := here[t]
		if !exists {
			continue
		}
		name := pubAll
		plain := s.Filter == "" && len(s.Columns) == 0
		if identity == "" || (!plain && identity != s.Identity) || (!s.Update && !s.Delete) {
			name = pubInserts
		}
		lists[name] = append(lists[name], s)
	}
	if !complete {
		for _, s := range have {
			if _, known := w.tables[s.TableName]; !known {
				lists[s.Publication] = append(lists[s.Publication], s)
			}
		}
	}
	for _, list := range lists {
		slices.SortFunc(list, func(a, b shape) int { return a.Compare(b.TableName) })
	}
	return lists, nil
}

// setPublication makes the publication contain exactly these tables, in one change.
func setPublication(ctx context.Context, tx postgres.Tx, name string, have published, want []shape) (bool, error) {
	same := slices.EqualFunc(have, want, func(a, b shape) bool {
		return a.TableName == b.TableName && a.Filter == b.Filter && slices.Equal(a.Columns, b.Columns)
	})
	switch {
	case same:
		return false, nil
	case len(want) == 0:
		err := postgres.DDL(ctx, tx, "DROP PUBLICATION "+name)
		return err == nil, err
	}
	parts := make([]string, len(want))
	for i, s := range want {
		parts[i] = s.sql()
	}
	sql := "ALTER PUBLICATION " + name + " SET TABLE " + strings.Join(parts, ", ")
	if len(have) == 0 {
		publish := "insert, update, delete, truncate"
		if name == pubInserts {
			publish = "insert, truncate"
		}
		sql = "DROP PUBLICATION IF EXISTS " + name + "; CREATE PUBLICATION " + name + " FOR TABLE " + strings.Join(parts, ", ") +
			" WITH (publish = '" + publish + "', publish_via_partition_root = true)"
	}
	err := postgres.DDL(ctx, tx, sql)
	return err == nil, err
}

// sql renders the table for CREATE PUBLICATION. It uses ONLY because tables that inherit
// from it are replicated tables themselves.
func (s shape) sql() string {
	var b strings.Builder
	b.WriteString("ONLY " + schema.QuoteTable(s.TableName))
	if len(s.Columns) > 0 {
		quoted := make([]string, len(s.Columns))
		for i, c := range s.Columns {
			quoted[i] = postgres.Ident(c)
		}
		b.WriteString(" (" + strings.Join(quoted, ", ") + ")")
	}
	if s.Filter != "" {
		b.WriteString(" WHERE (" + s.Filter + ")")
	}
	return b.String()
}
