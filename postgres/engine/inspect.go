package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// Inspect adds to the observation what is needed to plan a recovery of origin: the tables of its subscribers, and which of them
// already have such a recovery running. It takes several statements on each node, so it is called only for planning. An error
// means that something is unknown, and that no plan may be made.
func (e *Engine) Inspect(ctx context.Context, obs topology.Observation, origin string) (topology.Observation, error) {
	obs.Nodes = slices.Clone(obs.Nodes)
	views, err := e.readViews(ctx, obs, origin, false)
	if err == nil && columnsLacking(views) {
		views, err = e.readViews(ctx, obs, origin, true)
	}
	if err != nil {
		return obs, err
	}
	err = e.eachReader(ctx, obs, origin, func(ctx context.Context, i int, s *postgres.Server, _ topology.Subscription) error {
		receives, err := views[i].receives(ctx, s, views)
		obs.Nodes[i].Schema = &topology.Schema{Origin: origin, Receives: receives, Queued: views[i].queued}
		if views[i].Held {
			obs.Nodes[i].Applying = []string{origin}
		}
		return err
	})
	if err != nil {
		return obs, err
	}
	for i, v := range views {
		if v != nil {
			v.publishes(obs, obs.Nodes[i], origin)
		}
	}
	if err := e.admitCreated(ctx, obs, origin); err != nil {
		return obs, err
	}
	if err := e.clearYounger(ctx, obs, origin, views); err != nil {
		return obs, err
	}
	return obs, e.findDiscarded(ctx, obs, origin)
}

// readViews reads the tables of each subscriber of origin. Columns are most of that work, and a plan compares them only for a
// laggard that does not receive the DDL journal. So unless allColumns is set, they are not read on a node that receives it.
func (e *Engine) readViews(ctx context.Context, obs topology.Observation, origin string, allColumns bool) ([]*tableView, error) {
	views := make([]*tableView, len(obs.Nodes))
	err := e.eachReader(ctx, obs, origin, func(ctx context.Context, i int, s *postgres.Server, sub topology.Subscription) error {
		names := []string{}
		if mayBeSource(obs, obs.Nodes[i].Name, origin) {
			names = candidatePublications(obs, obs.Nodes[i].Name)
		}
		t, err := e.dialectOf(ctx, s)
		if err != nil {
			return err
		}
		if t.plugged() != nil && len(names) > 0 {
			names = sub.Publications
		} else if !t.Decodable() {
			names = slices.DeleteFunc(names, func(n string) bool { return n != pubAll && n != pubInserts })
		}
		v, err := e.readTables(ctx, s, sub.ID, names, topology.RecoveryLock(origin), allColumns)
		v.sub, views[i] = sub, &v
		return err
	})
	return views, err
}

// columnsLacking reports whether one node's columns were not read, although they may be compared with another's.
func columnsLacking(views []*tableView) bool {
	return slices.ContainsFunc(views, func(v *tableView) bool { return v != nil && v.Columns == nil }) &&
		slices.ContainsFunc(views, func(v *tableView) bool { return v != nil && !v.queued })
}

// findDiscarded adds a blocking finding to each node that cannot be a source for the origin's transactions, because it has
// discarded some that a laggard needs while counting them as applied.
func (e *Engine) findDiscarded(ctx context.Context, obs topology.Observation, origin string) error {
	return e.eachReader(ctx, obs, origin, func(ctx context.Context, i int, s *postgres.Server, sub topology.Subscription) error {
		t, err := e.dialectOf(ctx, s)
		if err != nil || t.plugged() == nil {
			return err
		}
		n := &obs.Nodes[i]
		if !mayBeSource(obs, n.Name, origin) {
			return nil
		}
		var micros int64
		if err := s.JSON(ctx, &micros, t.plugged().Discarded(), int64(sub.ID)); err != nil || micros == 0 {
			return err
		}
		since, err := e.oldestCommit(ctx, obs, n.Name, origin)
		if at := fromMicros(micros); err == nil && at.After(since) {
			n.Findings = append(slices.Clone(n.Findings), codes.New("transactions_discarded").Unready(true).
				Remedyf("on %s: %shealer verify --repair --dry-run once %s is back, "+
					"because the survivors lack the discarded transactions", n.Name, t.resolve(sub.Name), origin).
				Findingf("subscription %q has discarded a transaction of %s committed at %s: "+
					"the node lacks changes that its replication origin counts as applied", sub.Name, origin, at))
		}
		return err
	})
}

// UncarriedTables is the code of the finding that lists tables for which copying rows cannot substitute for replaying a gap.
// Their changes are applied as deltas to a column, which comparing rows cannot reconstruct.
const UncarriedTables = "uncarried_tables"

// oldestCommit looks at the nodes that lag behind node, and returns the earliest commit timestamp among their last transactions
// from origin. It returns zero if one of them does not know that timestamp.
func (e *Engine) oldestCommit(ctx context.Context, obs topology.Observation, node, origin string) (time.Time, error) {
	ahead, _ := obs.Node(node)
	own, _ := ahead.From(origin)
	var oldest time.Time
	for i, n := range slices.DeleteFunc(slices.Clone(obs.Nodes), func(n topology.NodeState) bool {
		sub, ok := n.From(origin)
		_, marked := n.GapOf(origin)
		return n.Name == node || !ok || !n.Reachable || (!marked && sub.Progress >= own.Progress)
	}) {
		sub, _ := n.From(origin)
		at, err := e.LastCommit(ctx, n.Name, sub)
		if err != nil {
			return time.Time{}, err
		}
		if i == 0 || at.Before(oldest) {
			oldest = at
		}
	}
	return oldest, nil
}

// eachReader runs fn in parallel for each reachable node in the observation that subscribes to origin.
func (e *Engine) eachReader(
	ctx context.Context, obs topology.Observation, origin string,
	fn func(ctx context.Context, i int, s *postgres.Server, sub topology.Subscription) error,
) error {
	group, ctx := errgroup.WithContext(ctx)
	for i, n := range obs.Nodes {
		sub, ok := n.From(origin)
		if !ok || !n.Reachable || n.InRecovery {
			continue
		}
		s, err := e.server(n.Name)
		if err != nil {
			return err
		}
		group.Go(func() error { return fn(ctx, i, s, sub) })
	}
	return group.Wait()
}

// mayBeSource reports whether the node may be a source, that is, whether another node lags behind it or has an open gap. Only
// such nodes have their publications read. Reading them waits for table locks, which may be exactly why a laggard is behind.
func mayBeSource(obs topology.Observation, node, origin string) bool {
	n, _ := obs.Node(node)
	own, _ := n.From(origin)
	for _, other := range obs.Nodes {
		sub, ok := other.From(origin)
		_, marked := other.GapOf(origin)
		if other.Name != node && ok && (marked || sub.Progress < own.Progress) {
			return true
		}
	}
	return false
}

// candidatePublications returns the publications with which a node's WAL may be decoded: Healer's own, and those that
// its peers subscribe to.
func candidatePublications(obs topology.Observation, node string) []string {
	names := []string{pubAll, pubInserts}
	for _, n := range obs.Nodes {
		if sub, ok := n.From(node); ok {
			names = append(names, sub.Publications...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// tableView is one node's catalog information about its tables. It is read in one snapshot, so that its
// transaction ages are comparable.
type tableView struct {
	sub topology.Subscription
	// Tables are those of the subscription.
	Tables subscribed `json:"tables"`
	// Columns describes the ready ones. It is nil if the columns were not read.
	Columns []topology.Table `json:"columns"`
	// Published has an entry for each table of each publication.
	Published published `json:"published"`
	// Slots has the age of each slot's catalog_xmin.
	Slots map[string]int64 `json:"slots"`
	// Publications has the age of each publication. Now is the transaction id to which all ages are relative.
	Publications map[string]int64 `json:"publications"`
	Now          int64            `json:"now"`
	// decoded has the entries of Published with which each slot is decoded.
	decoded map[string]published
	// plugged is set if the WAL is decoded with the replication sets themselves, which are then in Published.
	plugged bool
	// hasQueue is set if the engine replicates DDL through a queue table, and queued also if the node receives the DDL journal.
	hasQueue, queued bool
	// Held is true while a session has the recovery lock.
	Held bool `json:"held"`
}

// viewSQL needs the queries for the subscription's tables, for tableView.Tables and for tableView.Published.
const viewSQL = `WITH rels AS MATERIALIZED (%s)
SELECT json_build_object(
	'tables', (%s),
	'columns', CASE WHEN ` + describedSQL + ` THEN (` + columnsOf + `
		unnest(ARRAY(SELECT schema::text COLLATE "default" FROM rels WHERE ready),
			ARRAY(SELECT name::text COLLATE "default" FROM rels WHERE ready)) ` + columnsJoin + `) END,
	'published', (%s),
	'slots', (SELECT coalesce(jsonb_object_agg(slot_name, age(catalog_xmin)), '{}')
		FROM pg_replication_slots WHERE database = current_database() AND catalog_xmin IS NOT NULL),
	'publications', (SELECT jsonb_object_agg(pubname, CASE WHEN age(xmin) < 0 THEN 2147483647 ELSE age(xmin) END) FROM pg_publication),
	'now', (SELECT x::text::bigint + age(x::xid) FROM pg_snapshot_xmax(pg_current_snapshot()) x),
	'held', EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND granted AND objsubid = 1
		AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND (classid::bigint << 32 | objid::bigint) = $3))
FROM (SELECT) one`

// describedSQL is true if the view is to have columns: always if $4 is set, and otherwise unless the table $5.$6 is received.
const describedSQL = `($4 OR NOT EXISTS (SELECT FROM rels WHERE ready AND schema = $5::name AND name = $6::name))`

// agedSQL is briefSQL with the ages, and with the column types if the view has columns.
const agedSQL = shapesSQL + `, ` + publishedAgeSQL + ` AS age,
		CASE WHEN ` + describedSQL + ` THEN ` + schema.ColumnsJSON + ` AND a.attname = ANY (t.attnames) AND a.attgenerated = '') END AS typed
	FROM pg_publication_tables t JOIN pg_publication p ON p.pubname = t.pubname
	JOIN pg_namespace n ON n.nspname = t.schemaname JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename
	WHERE t.pubname = ANY ($1) ORDER BY 1, 2, 3) s`

func (e *Engine) readTables(
	ctx context.Context, s *postgres.Server, id uint32, publications []string, lock int64, allColumns bool,
) (tableView, error) {
	t, err := e.dialectOf(ctx, s)
	if err != nil {
		return tableView{}, err
	}
	var v tableView
	published := agedSQL
	if t.plugged() != nil {
		published = t.Sends()
	}
	sql := fmt.Sprintf(viewSQL, t.Tables("$2::bigint"), fmt.Sprintf(tablesSQL, "TABLE rels"), published)
	journal := schema.Journal()
	err = s.JSONOfTables(ctx, &v, sql, publications, int64(id), lock, allColumns, journal.Schema, journal.Name)
	v.plugged = t.plugged() != nil
	v.hasQueue = t.Queue().Name != ""
	v.queued = v.hasQueue || slices.Contains(v.Tables.Ready, journal)
	return v, err
}

// receives describes the tables that the node receives. It includes tables that other nodes receive through the same
// publications, but that are missing from this node's subscription.
func (v *tableView) receives(ctx context.Context, s *postgres.Server, all []*tableView) ([]topology.Table, error) {
	var unknown []topology.TableName
	for _, other := range all {
		if other != nil && other != v && samePublications(v.sub.Publications, other.sub.Publications) {
			unknown = append(unknown, without(other.Tables.Ready, slices.Concat(v.Tables.Ready, v.Tables.Unready, unknown))...)
		}
	}
	if len(unknown) > 0 {
		return readColumns(ctx, s, slices.Concat(v.Tables.Ready, unknown))
	}
	if v.Columns != nil {
		return v.Columns, nil
	}
	tables := make([]topology.Table, len(v.Tables.Ready))
	for i, name := range v.Tables.Ready {
		tables[i].TableName = name
	}
	return tables, nil
}

// columnsSQL describes the tables with the schemas $1 and names $2. Other queries put a different table list between
// columnsOf and columnsJoin.
const columnsSQL = columnsOf + ` unnest($1::text[], $2::text[]) ` + columnsJoin

const columnsOf = `SELECT coalesce(jsonb_agg(jsonb_build_object(
		'schema', t.schema, 'name', t.name, 'missing', c.oid IS NULL,
		'columns', ` + schema.ColumnsJSON + `)
	) ORDER BY t.schema, t.name), '[]')
	FROM`

const columnsJoin = `AS t(schema, name)
	LEFT JOIN (pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace AND c.relkind IN ('r', 'p'))
		ON n.nspname = t.schema AND c.relname = t.name`

func readColumns(ctx context.Context, s *postgres.Server, names []topology.TableName) ([]topology.Table, error) {
	var schemas, tables []string
	for _, t := range names {
		schemas, tables = append(schemas, t.Schema), append(tables, t.Name)
	}
	var out []topology.Table
	err := s.JSON(ctx, &out, columnsSQL, schemas, tables)
	return out, err
}

// publishes records in n.Schema, for each peer that also subscribes to origin, which tables can be decoded from the node's WAL.
// It chooses publications by the same rule as Engine.Publications.
func (v *tableView) publishes(obs topology.Observation, n topology.NodeState, origin string) {
	n.Schema.Publishes, n.Schema.Younger = map[string][]topology.Table{}, map[string][]topology.TableName{}
	v.decoded = map[string]published{}
	for _, peer := range obs.Nodes {
		if peer.Schema == nil || peer.Name == n.Name {
			continue
		}
		lines := v.Published.of(pubAll, pubInserts)
		if v.hasQueue { // nothing else was read
			lines = v.Published
		} else if via, ok := peer.From(n.Name); ok && len(missing(lines, v.needs(peer), anyShape)) > 0 {
			lines = slices.DeleteFunc(v.Published.of(via.Publications...), func(s shape) bool { return !whole(s) })
		}
		n.Schema.Publishes[peer.Name] = lines.tables()
		for _, slot := range n.Slots {
			ours := slot.Kind == topology.SlotRecovery || (slot.Kind == topology.SlotClone && slot.Origin == origin)
			if age, ok := v.Slots[slot.Name]; ok && ours && slot.To == peer.Name {
				n.Schema.Younger[slot.Name], v.decoded[slot.Name] = lines.younger(age), lines
			}
		}
	}
}

// needs returns the tables that must be decodable from the node's WAL for a peer. If the peer receives the DDL journal, tables
// that this node lacks are omitted: schema changes that the peer has not applied yet may have renamed or dropped them.
func (v *tableView) needs(peer topology.NodeState) []topology.TableName {
	names := namesOf(peer.Schema.Receives)
	if slices.Contains(names, schema.Journal()) {
		return without(names, without(names, v.Tables.Ready))
	}
	return names
}

func namesOf(tables []topology.Table) []topology.TableName {
	names := make([]topology.TableName, len(tables))
	for i, t := range tables {
		names[i] = t.TableName
	}
	return names
}

// tables combines the entries of each table.
func (p published) tables() []topology.Table {
	var out []topology.Table
	index := map[topology.TableName]int{}
	for _, s := range p {
		i, there := index[s.TableName]
		if !there {
			i = len(out)
			index[s.TableName], out = i, append(out, topology.Table{TableName: s.TableName})
		}
		for _, c := range s.Typed {
			if _, ok := out[i].Column(c.Name); !ok {
				out[i].Columns = append(out[i].Columns, c)
			}
		}
	}
	return out
}

// younger returns the tables that may have been published after the position of a slot whose catalog_xmin has the given age.
// All transactions older than catalog_xmin had ended at the slot's position, so a table that one of them added can be decoded
// from there. A newer transaction may have committed before or after that position.
func (p published) younger(slot int64) []topology.TableName {
	oldest := map[topology.TableName]int64{}
	for _, s := range p {
		oldest[s.TableName] = max(oldest[s.TableName], s.Age)
	}
	var out []topology.TableName
	for _, s := range p {
		if age, there := oldest[s.TableName]; there && age <= slot {
			out = append(out, s.TableName)
			delete(oldest, s.TableName)
		}
	}
	return out
}
