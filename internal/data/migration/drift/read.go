package drift

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// busyTries is how many times Schema tries to read a schema that keeps changing.
const busyTries = 3

// Source reads schemas from the servers.
type Source struct {
	Servers map[string]*postgres.Server
	// Local has the patterns of schema.local: objects that match are left out.
	Local []string
}

// Schema reads the schema of one node. earlier is nil, or a previous snapshot of that node whose unchanged SQL definitions are
// reused; see catalog.Read.
func (s Source) Schema(ctx context.Context, node string, earlier *catalog.Snapshot) (*catalog.Snapshot, error) {
	conn, err := s.Servers[node].Session(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()
	for tries := 1; ; tries++ {
		snapshot, err := catalog.Read(ctx, conn, earlier)
		if err == nil {
			return snapshot.Without(s.Local), nil
		}
		if !errors.Is(err, catalog.ErrBusy) || tries == busyTries {
			return nil, postgres.Wrap(node, err)
		}
	}
}

// readLimit is the timeout for reading one node. It must be enough for the largest schemas.
const readLimit = time.Minute

// Read compares the Comparable nodes of an observation. If some cannot be read, it returns an error and a report on the others.
func (s Source) Read(ctx context.Context, obs topology.Observation) (Report, error) {
	ctx, cancel := context.WithTimeout(ctx, readLimit)
	defer cancel()
	nodes := Comparable(obs)
	states := make([]state, len(nodes))
	errs := parallel.Errors(nodes, func(i int, n topology.NodeState) (err error) {
		states[i].schema, err = s.Schema(ctx, n.Name, nil)
		if err == nil {
			states[i].unpublished, err = s.unpublished(ctx, obs, n)
		}
		return err
	})
	read := map[string]state{}
	for i, n := range nodes {
		if errs[i] == nil {
			read[n.Name] = states[i]
		}
	}
	return Report{Differences: ddl.Differences(schemasOf(read)), Unpublished: publishedNowhere(read)}, errors.Join(errs...)
}

// Comparable returns the nodes that are reachable, not in recovery, and not being rebuilt.
func Comparable(obs topology.Observation) []topology.NodeState {
	return slices.DeleteFunc(slices.Clone(obs.Nodes), func(n topology.NodeState) bool { return !n.Reachable || n.InRecovery || obs.Rebuilding(n.Name) })
}

// state is what was read of a node.
type state struct {
	schema *catalog.Snapshot
	// unpublished is nil if it is not known which publications of the node the mesh uses.
	unpublished map[uint32]unpublished
}

func schemasOf(states map[string]state) map[string]*catalog.Snapshot {
	out := map[string]*catalog.Snapshot{}
	for node, s := range states {
		if s.schema != nil {
			out[node] = s.schema
		}
	}
	return out
}

type unpublished struct {
	written bool
	remedy  func(topology.TableName) string
}

// unpublishedSQL ends with NOT; the caller appends the rest of the condition that table c is unpublished. It avoids
// pg_publication_tables, which takes locks.
const unpublishedSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('oid', c.oid::bigint,
	'written', pg_stat_get_tuples_inserted(c.oid) + pg_stat_get_tuples_updated(c.oid) + pg_stat_get_tuples_deleted(c.oid) > 0)), '[]')
FROM pg_class c WHERE c.oid >= 16384 AND c.relkind = 'r' AND c.relpersistence = 'p' AND NOT `

const inPublications = `EXISTS (SELECT FROM pg_publication WHERE pubname = ANY ($1::text[]) AND puballtables) AND c.oid NOT IN (
	WITH RECURSIVE p AS (SELECT oid FROM pg_publication WHERE pubname = ANY ($1::text[])), t(oid) AS (
		SELECT prrelid FROM pg_publication_rel WHERE prpubid IN (TABLE p)
		UNION SELECT oid FROM pg_class WHERE relkind IN ('r', 'p') AND relnamespace IN (SELECT pnnspid FROM pg_publication_namespace WHERE pnpubid IN (TABLE p))
		UNION SELECT inhrelid FROM pg_inherits JOIN t ON inhparent = t.oid) TABLE t)`

// unpublished returns, by OID, a node's tables that are in none of the publications that others subscribe to, or in no
// replication set.
func (s Source) unpublished(ctx context.Context, obs topology.Observation, n topology.NodeState) (map[uint32]unpublished, error) {
	publications, known := publicationsOf(obs, n)
	if !known {
		return nil, nil
	}
	var tables []struct {
		OID     uint32 `json:"oid"`
		Written bool   `json:"written"`
	}
	sql, args := unpublishedSQL+inPublications, []any{publications}
	if n.Engine != "" {
		sql, args = unpublishedSQL+"c.oid IN (SELECT set_reloid::oid FROM "+postgres.Ident(n.Engine)+".replication_set_table)", nil
	}
	if err := s.Servers[n.Name].JSON(ctx, &tables, sql, args...); err != nil {
		return nil, err
	}
	out := map[uint32]unpublished{}
	for _, t := range tables {
		out[t.OID] = unpublished{t.Written, func(table topology.TableName) string { return publishing(n.Engine, publications, table) }}
	}
	return out, nil
}

// publicationsOf returns the node's publications that other nodes subscribe to. known is false if no node subscribes to it.
func publicationsOf(obs topology.Observation, n topology.NodeState) (all []string, known bool) {
	for _, other := range obs.Nodes {
		if sub, ok := other.From(n.Name); ok {
			all, known = append(all, sub.Publications...), known || n.Engine != "" || len(sub.Publications) > 0
		}
	}
	return all, known
}

func publishing(engine string, publications []string, table topology.TableName) string {
	name := schema.QuoteTable(table)
	if engine == "" {
		return "on every node: ALTER PUBLICATION " + postgres.Ident(publications[0]) + " ADD TABLE " + name + "; then: healer link refresh --dry-run"
	}
	add := map[string]string{"pglogical": "pglogical.replication_set_add_table", "spock": "spock.repset_add_table"}[engine]
	return "on every node: SELECT " + add + "('default', " + postgres.Literal(name) + "); then: healer verify --repair --dry-run"
}

// publishedNowhere lists the tables that are unpublished on every node that has them, whether or not they are written to.
func publishedNowhere(states map[string]state) (out []Unpublished) {
	found, published := map[topology.TableName]int{}, map[topology.TableName]bool{}
	for _, node := range slices.Sorted(maps.Keys(states)) {
		s := states[node]
		if s.schema == nil || s.unpublished == nil {
			continue
		}
		for _, o := range s.schema.Objects {
			if o.Kind != catalog.Table {
				continue
			}
			name := o.Table()
			u, is := s.unpublished[o.ID.OID]
			if !is {
				published[name] = true
				continue
			}
			if _, listed := found[name]; !listed {
				found[name], out = len(out), append(out, Unpublished{Table: name, Remedy: u.remedy(name)})
			}
			if u.written {
				out[found[name]].Written = append(out[found[name]].Written, node)
			}
		}
	}
	return slices.DeleteFunc(out, func(u Unpublished) bool { return published[u.Table] })
}
