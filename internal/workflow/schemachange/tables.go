package schemachange

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/config"
	"healer/executor"
	"healer/internal/codes"
	"healer/internal/data/compare/rowsync"
	"healer/internal/data/migration/agreed"
	"healer/internal/data/migration/catalog"
	"healer/internal/data/migration/ddl"
	"healer/internal/sql/schema"
	"healer/internal/subtables"
	"healer/postgres"
	"healer/topology"
)

// madeSQL selects the tables that the transactions $1 created. It uses the xmin of a system column, which is never altered.
const madeSQL = `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname)), '[]')
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = -1
	WHERE c.relkind IN ('r', 'p') AND c.oid >= 16384 AND a.xmin::text = ANY ($1)`

// newTables returns the tables that Healer has created on some node and whose replication is still recorded there as unfinished.
func (r *Run) newTables(ctx context.Context) (all []topology.TableName, _ error) {
	for _, node := range r.Sound {
		marks, err := r.marks(ctx, node)
		var xids []string
		for _, m := range marks {
			xids = append(xids, strconv.FormatUint(uint64(m.XID), 10))
		}
		var made []topology.TableName
		if err == nil && len(xids) > 0 {
			err = r.Servers[node].JSON(ctx, &made, madeSQL, xids)
		}
		if err != nil {
			return nil, err
		}
		all = append(all, made...)
	}
	slices.SortFunc(all, topology.TableName.Compare)
	return slices.Compact(all), nil
}

// roundsBeforeDrops is how many times rows that keep changing are compared while drops are still pending.
const roundsBeforeDrops = 5

// copy is the step that replicates new tables. If drops are pending, it leaves rows that keep changing to the step release. Until
// the drops are made, the links to the origin stop at every row written under the old table definition, so the origin lags too
// much for such rows to compare equal.
func (r *Run) copy(ctx context.Context, _ string) (executor.Result, error) {
	return r.copyTables(ctx, r.drops())
}

// copyTables publishes the new tables on all nodes, subscribes to them, and copies the rows that they already have.
func (r *Run) copyTables(ctx context.Context, beforeDrops bool) (executor.Result, error) {
	tables, err := r.newTables(ctx)
	if err != nil || len(tables) == 0 {
		return executor.Result{Evidence: "there is no new table"}, err
	}
	now, err := r.nodes.Now(ctx)
	if err != nil {
		return executor.Result{}, err
	}
	group := now.Group(r.Sound...)
	if err := group.Unreachable(); err != nil {
		return executor.Result{}, err
	}
	if err := r.publish(ctx, group.Nodes, tables); err != nil {
		return executor.Result{}, err
	}
	missed, err := subtables.ReadUnreceived(ctx, r.Engine, group.Nodes)
	all := len(missed)
	missed = slices.DeleteFunc(missed, r.awaitsDrop)
	if err != nil || len(missed) == 0 {
		return executor.Result{Evidence: "the subscriptions already include the new tables"}, err
	}
	// A table that Healer created started empty, so its rows were really written there: none is a restored or older version of
	// another.
	onlyNew := !slices.ContainsFunc(missed, func(u subtables.Unreceived) bool {
		return slices.ContainsFunc(u.Tables, func(t topology.TableName) bool { return !slices.Contains(tables, t) })
	})
	options := rowsync.Options{Cluster: r.Config.Cluster, Repair: true, Copies: onlyNew, Barrier: r.barrier}
	options.Winner = rowsync.ByEvidence{NewTables: onlyNew && r.Config.Recovery.Conflicts != config.StopAtConflict}
	if beforeDrops {
		options.Rounds = roundsBeforeDrops
	}
	report, err := subtables.Refresh{Engine: r.Engine, Group: group, Missed: missed}.Run(ctx, rowsync.Mode{Permit: r.permit(onlyNew), Options: options})
	later := len(missed) < all || beforeDrops && report.Unsettled > 0
	if err == nil && report.Result != rowsync.Equal && !later {
		err = stillDiffer(missed[0].Names(), report)
	}
	return executor.Result{
		Evidence: fmt.Sprintf("%d new tables, %d rows copied", len(tables), report.Repaired), Figures: map[string]int64{executor.FigureRepaired: report.Repaired},
	}, err
}

// stillDiffer quotes the first error of the copy. If a node has raised that, it names the node, so that no other is rebuilt.
func stillDiffer(tables string, report rowsync.Report) error {
	var node string
	table := slices.IndexFunc(report.Tables, func(t rowsync.Table) bool { return t.Problem != "" })
	row := slices.IndexFunc(report.Differences, func(d rowsync.Difference) bool { return d.Problem != "" })
	switch {
	case table >= 0:
		t := report.Tables[table]
		tables, node = t.Table+": "+t.Problem, t.ProblemOn
	case row >= 0:
		d := report.Differences[row]
		tables, node = d.Table+": "+d.Problem, d.ProblemOn
	}
	return codes.New(topology.FindingUnreceived).On(node).Transient().
		Remedy("healer link refresh --dry-run shows the rows").
		Errorf("tables that were added to replication have been copied between the nodes, "+
			"but rows of the new tables still differ: %s", tables)
}

// awaitsDrop reports whether a link's provider still has a table that its subscriber has dropped. PostgreSQL refuses to refresh
// the subscription until the provider has dropped the table too.
func (r *Run) awaitsDrop(u subtables.Unreceived) bool {
	drops := func(node string) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return !r.dropped[node] && slices.ContainsFunc(r.Work.Targets, func(l agreed.TargetWork) bool {
			return l.Node == node && slices.ContainsFunc(l.Changes, func(c ddl.Change) bool { return len(c.Gone()) > 0 && c.Gone()[0].Column == "" })
		})
	}
	return drops(u.From) && !drops(u.To)
}

// publish makes each node publish the tables to every other node.
func (r *Run) publish(ctx context.Context, nodes []topology.NodeState, tables []topology.TableName) error {
	var names []string
	for _, t := range tables {
		names = append(names, schema.QuoteTable(t))
	}
	for _, from := range nodes {
		for _, to := range nodes {
			sub, reads := to.From(from.Name)
			_, unknown := to.UnknownTo(from.Name)
			if unknown {
				return codes.New(topology.FindingLinkDisabled).Conflict().
					Errorf("cannot replicate new tables to %s until Healer has found out which of its subscriptions "+
						"reads from %s: see healer status", to.Name, from.Name)
			}
			if reads && !sub.Enabled {
				return codes.New(topology.FindingLinkDisabled).Conflict().
					Errorf("cannot replicate new tables to %s while its subscription to %s is disabled: "+
						"healer status says why it is", to.Name, from.Name)
			}
			if !reads {
				continue
			}
			if err := r.publishOn(ctx, from.Name, sub.Publications, names); err != nil {
				return err
			}
		}
	}
	return nil
}

// publishSQL selects the statements that publish those of the tables $2 that are in none of the publications $1. They are added
// to the publication that publishes the most. A partition is published through its root. PostgreSQL rejects UPDATE and DELETE on
// a published table without a replica identity, so such a table gets REPLICA IDENTITY FULL first.
const publishSQL = `WITH published AS MATERIALIZED (
	SELECT t.relid FROM pg_get_publication_tables(VARIADIC (SELECT array_agg(pubname::text) FROM pg_publication WHERE pubname = ANY ($1))) t
	UNION SELECT prrelid FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid WHERE pubname = ANY ($1)
), chosen AS (
	SELECT pubname, pubupdate OR pubdelete AS changes FROM pg_publication p WHERE pubname = ANY ($1) AND NOT puballtables
	ORDER BY pubinsert::int + pubupdate::int + pubdelete::int DESC, (SELECT count(*) FROM pg_publication_rel WHERE prpubid = p.oid) DESC, pubname LIMIT 1
), trees AS (
	SELECT c.oid AS root, coalesce(t.relid::oid, c.oid) AS member FROM unnest($2::text[]) name JOIN pg_class c ON c.oid = to_regclass(name)
	LEFT JOIN LATERAL pg_partition_tree(c.oid) t ON true WHERE NOT c.relispartition AND pg_relation_is_publishable(c.oid)
), wanted AS (
	SELECT * FROM trees WHERE root NOT IN (SELECT root FROM trees JOIN published ON relid = member)
		AND NOT EXISTS (SELECT FROM pg_publication WHERE pubname = ANY ($1) AND puballtables)
)
SELECT coalesce(jsonb_agg(sql ORDER BY turn, sql), '[]') FROM (
	SELECT 1, format('ALTER TABLE %s REPLICA IDENTITY FULL', member::regclass) FROM wanted JOIN pg_class c ON c.oid = member, chosen
	WHERE changes AND c.relkind = 'r' AND c.relreplident <> 'f' AND pg_get_replica_identity_index(c.oid) IS NULL
	UNION SELECT 2, format('ALTER PUBLICATION %I ADD TABLE ONLY %s', pubname, root::regclass) FROM wanted, chosen) s(turn, sql)`

// publishOn publishes the tables on one node. It runs as Healer's role, which has the owners' privileges. That is safe because
// these statements call no function.
func (r *Run) publishOn(ctx context.Context, node string, publications, tables []string) error {
	var all []string
	if err := r.Servers[node].JSONOfTables(ctx, &all, publishSQL, publications, tables); err != nil || len(all) == 0 {
		return err
	}
	return r.transact(ctx, node, func(conn *pgconn.PgConn) error {
		for _, sql := range all {
			if err := postgres.Wrap(node, conn.Exec(ctx, sql).Close()); postgres.Is(err, "42501") {
				return codes.New("schema_rights").On(node).
					Remedyf("run this as a superuser on %s: %s; to avoid it in future, "+
						"make the owner of the tables the owner of the publication", node, sql).
					Errorf("a new table cannot be published: %w", errors.Unwrap(err))
			} else if err != nil {
				return err
			}
		}
		return nil
	})
}

// duplicateResolver is a Permit that lets a repair choose between two rows with the same unique value.
type duplicateResolver struct{ rowsync.Permit }

func (duplicateResolver) ResolvesDuplicates() bool { return true }

// permit returns the Permit for copying rows. It allows resolving duplicates in new tables, if the configuration leaves
// duplicates to Healer. It does not while a foreign key is still to be built, because a target could not see that the losing row
// is referenced.
func (r *Run) permit(onlyNew bool) rowsync.Permit {
	unbuilt := slices.ContainsFunc(r.Work.Targets, func(l agreed.TargetWork) bool {
		return slices.ContainsFunc(at(l.Changes, ddl.Build), func(c ddl.Change) bool {
			return c.Object().Kind == catalog.Constraint && c.Object().Facts[catalog.Variety] == "f"
		})
	})
	if onlyNew && !unbuilt && r.nodes.Repair.Defers() {
		return duplicateResolver{r.nodes.Repair}
	}
	return r.nodes.Repair
}
