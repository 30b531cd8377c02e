package engine

import (
	"context"
	"maps"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// EnsurePublication creates the publications that are needed to decode the node's WAL for any peer. It reports whether it
// changed one, which matters because older WAL is decoded with the publications as they were at the time.
//
// It creates none if the publications that the peers subscribe to already publish every table in the same way as the other
// providers do. Otherwise `healer` contains exactly the replicated tables, with their providers' row filters and column lists,
// and `healer_inserts` contains those that have no replica identity on this node. While a peer or another provider cannot be
// read, no table is removed. If providers publish a table so differently that one publication cannot match both, it returns a
// Fault ("publications_differ").
func (e *Engine) EnsurePublication(ctx context.Context, node string) (changed bool, err error) {
	changed, _, err = e.CheckPublication(ctx, node)
	return changed, err
}

// CheckPublication is EnsurePublication, but also reports whether all nodes could be read.
func (e *Engine) CheckPublication(ctx context.Context, node string) (changed, complete bool, err error) {
	s, err := e.server(node)
	if err != nil {
		return false, false, err
	}
	t, err := e.dialectOf(ctx, s)
	if err != nil || t.plugged() != nil {
		return false, err == nil, err // this engine decodes with its own replication sets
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
			changed = changed || did
			if err != nil {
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
	// served is true if the node's existing publications for its peers are sufficient.
	served bool
}

// neededBy collects how each peer receives tables from its other providers. complete is false if a node could not be read. If
// own is set, the node itself counts as a provider too: even with no other provider, its WAL is decoded for its history and for
// the continuous comparison.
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
			if postgres.Is(err, "publications_differ") {
				return w, false, err
			}
			if ctx.Err() != nil {
				return w, false, err
			}
			if err != nil {
				e.log.Debug("cannot determine how a table is published", "node", node, "peer", peer, "author", author, "error", err)
				complete = false
			}
		}
	}
	return w, complete, nil
}

// publishesAll reports whether one of a node's publications is known to be FOR ALL TABLES. A needless publication of Healer's would stay
// for good, and make each CREATE TABLE wait for its lock.
func (e *Engine) publishesAll(ctx context.Context, node string, publications []string) (all bool) {
	err := e.servers[node].JSON(ctx, &all, "SELECT to_jsonb(EXISTS (SELECT FROM pg_publication WHERE pubname = ANY ($1) AND puballtables))", publications)
	return err == nil && all
}

// addNeeded adds to w the tables of the node that peer receives from another provider, author.
func (e *Engine) addNeeded(ctx context.Context, w *neededTables, node, peer, author string) error {
	p, from, err := e.subscriptionTo(ctx, peer, author)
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
	_, via, err := e.subscriptionTo(ctx, peer, node)
	if err != nil {
		return err
	}
	sent, err := e.sends(ctx, author, from.Publications)
	if err != nil {
		return err
	}
	theirs := sent.byTable()
	sent, err = e.sends(ctx, node, via.Publications)
	if err != nil {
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
		shape, ok := theirs[t].union()
		if !ok {
			continue // no longer published
		}
		if !d.Decodable() {
			// A publication cannot express the filter of a replication set: the replay
			// applies it.
			shape.Sifted, shape.Filter = shape.Filter, ""
		}
		if old, twice := w.tables[t]; twice && !old.sameRows(shape) {
			return codes.New("publications_differ").On(node).Errorf("table %s has different row filters (WHERE) or "+
				"column lists in different publications", t.String())
		}
		w.tables[t] = shape
		here, ok := ours[t].union()
		if !ok && w.served && d.Decodable() && e.publishesAll(ctx, node, via.Publications) {
			continue // a migration has dropped or renamed it here first
		}
		if !ok || !d.Decodable() || !whole(here) || !whole(shape) || here.Truncate != shape.Truncate {
			w.served = false
		}
	}
	return nil
}

// sameRows reports whether both publish the same rows and columns.
func (s shape) sameRows(o shape) bool {
	return s.Filter == o.Filter && s.Sifted == o.Sifted && slices.Equal(s.Columns, o.Columns)
}

// union combines a table's entries in several publications into what a subscriber to all of them receives: every operation that
// any of them publishes, and every row that matches any of the filters.
func (p published) union() (all shape, found bool) {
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

// lists assigns each table to one of Healer's two publications. A publication of updates must have a row filter and column list
// that are compatible with the replica identity, or UPDATEs on this node would fail. The other provider already publishes the
// table that way, so it is safe if the replica identity is the same here.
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
