package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/postgres"
	"healer/topology"
)

// Coverage says how to decode a stretch of a node's log, and what that shows.
type Coverage struct {
	// Publications are publications or replication sets; none if the stretch cannot be decoded.
	Publications []string
	// Entered has the tables of which every insert, update, delete and truncate is shown under their present
	// name, and since when by the node's clock: zero if since before the stretch.
	Entered map[topology.TableName]time.Time
}

// Enrolling is a Plugged that says when tables entered its replication sets.
type Enrolling interface {
	// Members is a query with a row for each table of the sets in parameter 1, or of all if that is NULL. Its
	// columns are the set's name; the table's oid; whether all its changes are sent; its column list as text, if
	// sets must agree in that; the transactions that made it so, as xid[]; and the one that made the set, if older
	// WAL cannot be decoded with it.
	Members() string
}

// publicationMembers is Enrolling.Members for publications.
const publicationMembers = `SELECT p.pubname, t.relid,
		p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate AND t.qual IS NULL,
		(SELECT r.prattrs::text FROM pg_publication_rel r WHERE r.prrelid = t.relid AND r.prpubid = p.oid),
		p.xmin || ARRAY(
			SELECT unnest(ARRAY[
				(SELECT r.xmin FROM pg_publication_rel r WHERE r.prrelid = a.oid AND r.prpubid = p.oid),
				(SELECT s.xmin FROM pg_publication_namespace s WHERE s.pnpubid = p.oid
					AND s.pnnspid = (SELECT relnamespace FROM pg_class WHERE oid = a.oid)),
				(SELECT i.xmin FROM pg_inherits i WHERE i.inhrelid = a.oid LIMIT 1)])
			FROM (SELECT t.relid AS oid UNION ALL SELECT relid FROM pg_partition_ancestors(t.relid)) a),
		p.xmin
	FROM (SELECT xmin, * FROM pg_publication WHERE $1::text[] IS NULL OR pubname = ANY ($1::text[]) OFFSET 0) p,
		pg_get_publication_tables(p.pubname::text) t`

// coverageSQL dates the members by those of their transactions that may have ended after the position of slot $2.
//
// The row type of a table is made and renamed with it, and unlike its row of pg_class is left alone by a rewrite.
// The stream of a partitioned table shows neither that a partition is attached nor that one is truncated. A
// transaction that was replicated has its author's time, so the node's next own commit dates it.
const coverageSQL = `WITH horizon AS MATERIALIZED (
		SELECT coalesce(max(age(catalog_xmin)), 2147483647) AS age FROM pg_replication_slots WHERE slot_name = $2
	), members AS MATERIALIZED (
		SELECT m.set, m.whole, m.columns, c.oid, n.nspname, c.relname, age(m.made) BETWEEN 0 AND h.age AS young,
			CASE WHEN c.relispartition THEN ARRAY(SELECT relid::oid::bigint FROM pg_partition_ancestors(c.oid) WHERE relid <> c.oid) END AS above,
			ARRAY(SELECT x::text FROM unnest(m.xids || y.xmin || n.xmin || CASE WHEN c.relkind = 'p' THEN ARRAY(
				SELECT unnest(ARRAY[i.xmin, CASE WHEN l.relfilenode NOT IN (0, l.oid) THEN l.xmin END])
				FROM pg_partition_tree(c.oid) p JOIN pg_class l ON l.oid = p.relid JOIN pg_inherits i ON i.inhrelid = l.oid) END) x
				WHERE age(x) BETWEEN 0 AND h.age) AS xids
		FROM horizon h, (%s) m(set, relid, whole, columns, xids, made)
		JOIN pg_class c ON c.oid = m.relid JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_type y ON y.oid = c.reltype
	)
	SELECT json_build_object('members', (
		SELECT json_agg(json_build_object('set', set, 'schema', nspname, 'name', relname, 'oid', oid::bigint, 'whole', whole,
			'columns', columns, 'young', young, 'above', above, 'xids', xids) ORDER BY set <> '` + pubAll + `', set) FROM members
	), 'times', (
		SELECT json_object_agg(x, (extract(epoch FROM coalesce((
			SELECT c.timestamp FROM (SELECT generate_series(x::bigint, least(x::bigint + 1000, 4294967295)) AS id) later,
				pg_xact_commit_timestamp_origin(later.id::text::xid) c
			WHERE current_setting('track_commit_timestamp')::boolean AND c.roident = 0 LIMIT 1
		), clock_timestamp())) * 1000000)::bigint) FROM (SELECT DISTINCT unnest(xids) AS x FROM members) recent))`

// member is a table of a publication or replication set.
type member struct {
	topology.TableName
	Set, Columns string
	// Above are the tables that it is a partition of.
	OID   uint32
	Above []uint32
	// Whole is set if all its changes are sent, Young if the set may be younger than the slot.
	Whole, Young bool
	// XIDs are the recent transactions since which that is so.
	XIDs []string
}

// Coverage finds out how to decode the node's log after from, through a copy of that slot. It asks no other node.
// A publication that is too young for that is left out.
func (e *Engine) Coverage(ctx context.Context, node, slot string, from topology.LSN) (Coverage, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return Coverage{}, err
	}
	members := publicationMembers
	if d, ok := t.Dialect.(Enrolling); ok {
		members = d.Members()
	} else if t.plugged() != nil {
		return Coverage{}, Unsupported(t.Name(), "say when tables entered its replication sets", "repair with --source")
	}
	var got struct {
		Members []member
		Times   map[string]int64
	}
	if err := s.JSONOfTables(ctx, &got, fmt.Sprintf(coverageSQL, members), e.meshSets(node, t), slot); err != nil {
		return Coverage{}, err
	}
	sets, chosen, err := decodable(ctx, s, slot, from, got.Members)
	return Coverage{Publications: sets, Entered: entered(chosen, got.Times)}, err
}

// meshSets returns the node's publications or sets that have the replicated tables; nil, for all, if no
// subscriber was observed.
func (e *Engine) meshSets(node string, t nodeDialect) []string {
	if !t.Decodable() && t.plugged() == nil {
		return []string{pubAll, pubInserts}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var sets []string
	for _, peer := range e.names {
		sets = append(sets, e.subscribed[Pair{From: node, To: peer}]...)
	}
	if len(sets) > 0 && t.Decodable() {
		sets = append(sets, pubAll, pubInserts)
	}
	return sets
}

// decodable picks, from members that are grouped by set, the sets with which one stream can be read: pgoutput
// refuses two column lists for one table.
func decodable(ctx context.Context, s *postgres.Server, slot string, from topology.LSN, all []member) (sets []string, chosen []member, err error) {
	columns := map[uint32]string{}
	differs := func(m member) bool {
		list, known := columns[m.OID]
		return known && list != m.Columns
	}
	for len(all) > 0 {
		n := 1
		for n < len(all) && all[n].Set == all[0].Set {
			n++
		}
		set := all[:n]
		all = all[n:]
		fits := !slices.ContainsFunc(set, differs)
		if fits && set[0].Young {
			if fits, err = s.Decodes(ctx, slot, from, set[0].Set); err != nil {
				return nil, nil, err
			}
		}
		if !fits {
			continue
		}
		for _, m := range set {
			columns[m.OID] = m.Columns
		}
		sets, chosen = append(sets, set[0].Set), append(chosen, set...)
	}
	return sets, chosen, nil
}

// entered returns Coverage.Entered. A partition goes by another name if a table above it is published too.
func entered(members []member, times map[string]int64) map[topology.TableName]time.Time {
	sent := make(map[uint32]bool, len(members))
	for _, m := range members {
		sent[m.OID] = true
	}
	out := make(map[topology.TableName]time.Time, len(members))
	for _, m := range members {
		if !m.Whole || slices.ContainsFunc(m.Above, func(oid uint32) bool { return sent[oid] }) {
			continue
		}
		var last int64
		for _, xid := range m.XIDs {
			last = max(last, times[xid])
		}
		if other, known := out[m.TableName]; !known || moment(last).Before(other) {
			out[m.TableName] = moment(last)
		}
	}
	return out
}
