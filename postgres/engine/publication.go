package engine

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

const (
	// pubAll is Healer's own publication of the replicated tables.
	pubAll = "healer"
	// pubInserts has the tables without a replica identity: publishing their updates
	// would make every UPDATE and DELETE of them fail.
	pubInserts = "healer_inserts"
)

// Publications returns the publications with which to decode the source's WAL, so that it includes every table that target
// receives from lost. Healer's own are preferred if they cover these tables, because they exist for the cases that the mesh's
// publications do not cover. Otherwise it returns the source's publications that target subscribes to, if they publish these
// tables completely. If neither will do, it returns a Fault ("no_publication").
func (e *Engine) Publications(ctx context.Context, source, target, lost string) ([]string, error) {
	s, d, err := e.at(ctx, source)
	if err != nil {
		return nil, err
	}
	if d.plugged() != nil {
		return e.sets(ctx, source, target, lost)
	}
	t, subs, err := e.subscriptionsTo(ctx, target, lost, source)
	if err != nil {
		return nil, err
	}
	from, via := subs[0], subs[1]
	need, err := e.receives(ctx, t, from, source, lost)
	if err != nil {
		return nil, err
	}
	if !d.Decodable() {
		if err := e.sameSets(ctx, source, target, lost); err != nil {
			return nil, err
		}
		via.Publications = nil
	}
	published, err := readPublished(ctx, s, append([]string{pubAll, pubInserts}, via.Publications...))
	if err != nil {
		return nil, err
	}
	ours := published.of(pubAll, pubInserts)
	if !d.Decodable() && len(ours) > 0 {
		need, err = e.despiteDDL(ctx, source, target, lost, missing(ours, need, anyShape))
		if err != nil {
			return nil, err
		}
	}
	if len(missing(ours, need, anyShape)) == 0 {
		return ours.names(), nil
	}
	uncovered := missing(published.of(via.Publications...), need, whole)
	if len(uncovered) == 0 {
		return via.Publications, nil
	}
	return nil, codes.New("no_publication").On(source).
		Remedyf("start the agent of %s, which adds the table to publication %s; if healer verify shows that %s lacks "+
			"earlier changes to the table, rebuild %s", source, pubAll, target, target).
		Errorf("this node cannot supply the changes of failed node %s that %s has missed, "+
			"because no publication here includes all rows and columns of table %v", lost, target, uncovered[0])
}

// published has an entry for each table of each publication.
type published []shape

// shape describes how one publication publishes one table.
type shape struct {
	topology.TableName
	Publication string `json:"publication"`
	// Filter is the row filter's expression; empty when there is none.
	Filter string `json:"filter"`
	// Sifted is the row filter of a replication set. No publication contains it; the replay applies it instead.
	Sifted string `json:"-"`
	// Columns are the columns published, in order; empty when all are.
	Columns []string `json:"columns"`
	// Identity is the table's replica identity on this node: the key's columns, "*" for FULL, or empty for none. shapesSQL reads
	// it only for tables with a row filter or a column list.
	Identity string `json:"identity"`
	Insert   bool   `json:"insert"`
	Update   bool   `json:"update"`
	Delete   bool   `json:"delete"`
	Truncate bool   `json:"truncate"`
	// Typed lists all published columns with their types.
	Typed []topology.Column `json:"typed"`
	// Age is how many transactions ago the table began to be published in this way. It is arbitrary if that was long ago.
	Age int64 `json:"age"`
}

// whole reports whether all rows and columns of the table are published.
func whole(s shape) bool {
	return s.Filter == "" && len(s.Columns) == 0 && s.Insert && s.Update && s.Delete
}

func anyShape(shape) bool { return true }

// of returns the entries of the named publications.
func (p published) of(names ...string) published {
	return slices.DeleteFunc(slices.Clone(p), func(s shape) bool { return !slices.Contains(names, s.Publication) })
}

// names returns the publications, sorted.
func (p published) names() []string {
	var names []string
	for _, s := range p {
		names = append(names, s.Publication)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// tableNames returns the table of each entry.
func (p published) tableNames() []topology.TableName {
	out := make([]topology.TableName, len(p))
	for i, s := range p {
		out[i] = s.TableName
	}
	return out
}

// byTable returns the entries of each table.
func (p published) byTable() map[topology.TableName]published {
	out := make(map[topology.TableName]published)
	for _, s := range p {
		out[s.TableName] = append(out[s.TableName], s)
	}
	return out
}

// without returns the names that are not among the known ones.
func without(names, known []topology.TableName) []topology.TableName {
	have := make(map[topology.TableName]bool, len(known))
	for _, n := range known {
		have[n] = true
	}
	return slices.DeleteFunc(slices.Clone(names), func(n topology.TableName) bool { return have[n] })
}

// missing returns the needed tables that no suitable entry publishes.
func missing(p published, need []topology.TableName, fits func(shape) bool) []topology.TableName {
	suitable := slices.DeleteFunc(slices.Clone(p), func(s shape) bool { return !fits(s) })
	return without(need, suitable.tableNames())
}

// IdentitySQL is an expression for the replica identity of table c. For a partitioned
// table it is that of its partitions, if they agree, because their rows change.
const IdentitySQL = `(SELECT CASE WHEN min(i.key) = max(i.key) AND count(i.key) = count(*) THEN min(i.key) ELSE '' END
	FROM (
		SELECT CASE leaf.relreplident
			WHEN 'f' THEN '*'
			WHEN 'n' THEN NULL
			ELSE (SELECT string_agg(a.attname, ',' ORDER BY a.attname)
				FROM pg_index x JOIN pg_attribute a ON a.attrelid = x.indrelid AND a.attnum = ANY (x.indkey)
				WHERE x.indrelid = leaf.oid AND x.indisvalid
				AND CASE leaf.relreplident WHEN 'd' THEN x.indisprimary ELSE x.indisreplident END)
			END AS key
		FROM (SELECT c.oid WHERE c.relkind <> 'p' UNION ALL
			SELECT p.relid FROM pg_partition_tree(c.oid) p WHERE p.isleaf AND c.relkind = 'p') part
		JOIN pg_class leaf ON leaf.oid = part.oid
	) i)`

// fromTheStartSQL is true for row r of pg_publication_rel if the table was published before any change from another node could
// reach it. That is the case if the row was written by the transaction that created the table, or by a replicated DDL journal
// record, under a subscription's replication origin.
const fromTheStartSQL = `CASE WHEN current_setting('track_commit_timestamp')::boolean THEN (
	SELECT w.timestamp = (SELECT pg_xact_commit_timestamp(a.xmin) FROM pg_attribute a WHERE a.attrelid = r.prrelid AND a.attnum = -1)
		OR w.roident IN (SELECT roident FROM pg_replication_origin WHERE starts_with(roname, 'pg_'))
	FROM pg_xact_commit_timestamp_origin(r.xmin) w) END`

// publishedAgeSQL is how many transactions ago publication p began to publish table c:
// the younger of the publication itself and the oldest entry for the table in it. The
// xmin of a row that was frozen long ago may seem to be in the future, because
// transaction ids are reused.
const publishedAgeSQL = `least(CASE WHEN age(p.xmin) < 0 THEN 2147483647 ELSE age(p.xmin) END, CASE WHEN p.puballtables THEN 2147483647 ELSE (
		SELECT max(age) FROM (
			SELECT (SELECT CASE WHEN age(r.xmin) < 0 OR ` + fromTheStartSQL + ` THEN 2147483647 ELSE age(r.xmin) END
				FROM pg_publication_rel r WHERE r.prrelid = own.oid AND r.prpubid = p.oid) AS age
			FROM (SELECT c.oid UNION ALL SELECT relid FROM pg_partition_ancestors(c.oid)) own
			UNION ALL
			SELECT CASE WHEN age(s.xmin) < 0 THEN 2147483647 ELSE age(s.xmin) END FROM pg_publication_namespace s
			WHERE s.pnpubid = p.oid AND s.pnnspid = c.relnamespace
		) ages) END)`

// PublishedSQL is a query that describes the publications named in $1, with an entry for each table of each. It uses
// pg_publication_tables, which shows what is really published: either the root of a partitioned table or its partitions, and
// the individual tables of FOR TABLES IN SCHEMA and FOR ALL TABLES.
const PublishedSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object(
		'schema', t.schemaname, 'name', t.tablename, 'publication', t.pubname,
		'filter', coalesce(t.rowfilter, ''),
		'columns', CASE WHEN EXISTS (
				SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0
				AND NOT a.attisdropped AND a.attgenerated = '' AND NOT a.attname = ANY (t.attnames))
			THEN to_jsonb(t.attnames) END,
		'identity', ` + IdentitySQL + `,
		'typed', ` + schema.ColumnsJSON + ` AND a.attname = ANY (t.attnames) AND a.attgenerated = ''),
		'age', ` + publishedAgeSQL + `,
		'insert', p.pubinsert, 'update', p.pubupdate, 'delete', p.pubdelete, 'truncate', p.pubtruncate
	) ORDER BY t.schemaname, t.tablename, t.pubname), '[]')
	FROM pg_publication_tables t
	JOIN pg_publication p ON p.pubname = t.pubname
	JOIN pg_namespace n ON n.nspname = t.schemaname
	JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
	WHERE t.pubname = ANY ($1)`

// listsSQL is true if the publication of row t of pg_publication_tables has a column list for any table.
const listsSQL = `t.pubname IN (SELECT pubname FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid WHERE r.prattrs IS NOT NULL)`

// listedSQL selects the published columns of that row, or NULL if all stored columns are published.
const listedSQL = `CASE WHEN ` + listsSQL + ` THEN (
	SELECT t.attnames FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid JOIN pg_attribute a ON a.attrelid = c.oid
	WHERE n.nspname = t.schemaname AND c.relname = t.tablename AND a.attnum > 0
		AND NOT a.attisdropped AND a.attgenerated = '' AND NOT a.attname = ANY (t.attnames) LIMIT 1) END`

// shapesSQL begins a query like PublishedSQL without its most expensive parts: column types, ages, and the replica identity of
// tables that have no row filter or column list.
const shapesSQL = `SELECT coalesce(json_agg(s), '[]') FROM (
	SELECT t.schemaname AS schema, t.tablename AS name, t.pubname AS publication, t.rowfilter AS filter, ` + listedSQL + ` AS columns,
		CASE WHEN t.rowfilter IS NOT NULL OR ` + listsSQL + ` THEN (SELECT ` + IdentitySQL + `
			FROM pg_namespace n JOIN pg_class c ON c.relnamespace = n.oid WHERE n.nspname = t.schemaname AND c.relname = t.tablename) END AS identity,
		p.pubinsert AS insert, p.pubupdate AS update, p.pubdelete AS delete, p.pubtruncate AS truncate`

const briefSQL = shapesSQL + `
	FROM pg_publication_tables t JOIN pg_publication p ON p.pubname = t.pubname WHERE t.pubname = ANY ($1) ORDER BY 1, 2, 3) s`

func readPublished(ctx context.Context, s *postgres.Server, names []string) (published, error) {
	var p published
	err := s.JSONOfTables(ctx, &p, briefSQL, names)
	return p, err
}

// sends reads what a node sends to subscribers of those sets.
func (e *Engine) sends(ctx context.Context, node string, sets []string) (published, error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return nil, err
	}
	if t.Decodable() {
		return readPublished(ctx, s, sets)
	}
	var p published
	err = s.JSONOfTables(ctx, &p, t.Sends(), sets)
	return p, err
}
