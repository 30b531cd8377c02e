package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"healer/postgres"
	"healer/topology"
)

// Coverage says how to decode a range of a node's WAL, and which tables the result covers.
type Coverage struct {
	// Publications lists the publications or replication sets to decode with. It is empty if the range cannot be decoded.
	Publications []string
	// Entered lists the tables for which every INSERT, UPDATE, DELETE and TRUNCATE is decoded under the table's current name.
	// The value says since when, by the node's clock, and is zero if that was before the range.
	Entered map[topology.TableName]time.Time
}

// Enrolling is a Plugged dialect that can report when tables were added to its replication sets.
type Enrolling interface {
	// Members returns a query with one row for each table of the sets in $1, or of all sets if $1 is NULL. Its columns are:
	//   - the set's name;
	//   - the table's OID;
	//   - whether all of the table's changes are sent;
	//   - its column list as text, if the sets must agree on it;
	//   - the transactions that established this state, as xid[];
	//   - the transaction that created the set, if older WAL cannot be decoded with the set.
	Members() string
}

// publicationMembers lists the tables of publications, with the columns that Enrolling.Members describes.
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

// coverageSQL finds out since when each table has been a member, from those of its transactions that may have committed after
// the position of slot $2.
//
// A table's creation or rename is dated by its row type, which unlike its pg_class row is not touched by a rewrite. For a
// partitioned table, attaching or truncating a partition counts too, because the stream shows neither. A replicated transaction
// carries the origin's commit timestamp, so it is dated by the node's next local commit instead.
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
	// Above lists the partitioned tables that are its ancestors.
	OID   uint32
	Above []uint32
	// Whole is set if all of its changes are sent. Young is set if the set may have been created after the slot's position.
	Whole, Young bool
	// XIDs lists the recent transactions that established this state.
	XIDs []string
}

// Coverage determines how to decode the node's WAL after from, through a copy of the given slot. It contacts no other node. A
// publication that was created too late to decode this range is omitted.
func (e *Engine) Coverage(ctx context.Context, node, slot string, from topology.LSN) (Coverage, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return Coverage{}, err
	}
	members := publicationMembers
	if d, ok := t.Dialect.(Enrolling); ok {
		members = d.Members()
	} else if t.plugged() != nil {
		return Coverage{}, Unsupported(t.Name(), "report when tables were added to its replication sets", "repair with --source")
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

// meshSets returns the node's publications or replication sets that contain the replicated tables. If no subscriber has been
// observed yet, it returns nil, which means all of them.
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

// decodable selects the sets that can be used together in one stream: pgoutput rejects two different column lists for one
// table. The members in all must be grouped by set.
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
			fits, err = s.Decodes(ctx, slot, from, set[0].Set)
			if err != nil {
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

// entered computes Coverage.Entered. It omits a partition if one of its ancestors is published too, because its changes then
// appear under the ancestor's name.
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
		if other, known := out[m.TableName]; !known || fromMicros(last).Before(other) {
			out[m.TableName] = fromMicros(last)
		}
	}
	return out
}
