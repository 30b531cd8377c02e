package member

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/planner"
	"healer/postgres"
	"healer/topology"
)

// unindexed is the SQL for the name of a replication origin that serves as a marker while the node has its tables but not yet
// their indexes and constraints. The transactions that create those also create and drop the marker, so a run that follows a
// killed one knows what is left to do.
const unindexed = `(SELECT 'healer:unindexed:' || oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database())`

const markUnindexed = "SELECT pg_replication_origin_create(" + unindexed + ") WHERE pg_replication_origin_oid(" + unindexed + ") IS NULL"

// dropOwnPublications drops Healer's publications before the dump is loaded, because the node's agent may already have created
// them.
const dropOwnPublications = "DROP PUBLICATION IF EXISTS healer, healer_inserts"

// schemaWork is what the node lacks of the source's schema.
type schemaWork struct {
	tables, indexes bool
	// bin is the directory of pg_dump, if anything is lacking.
	bin string
}

func (r *filling) schemaWork(ctx context.Context) (w schemaWork, err error) {
	there, missing, err := r.ownTables(ctx)
	if err == nil {
		err = r.Servers[r.node].JSON(ctx, &w.indexes, "SELECT to_jsonb(EXISTS (SELECT FROM pg_replication_origin WHERE roname = "+unindexed+"))")
	}
	w.tables = len(missing) > 0
	switch {
	case err != nil || !w.tables && !w.indexes:
		return w, err
	case w.tables && (r.Fill.Prepared || len(there) > 0):
		return w, codes.New("schema_missing").On(r.node).
			Remedyf("create the tables as they are on %s, and run the command again", r.source).
			Errorf("cannot copy the data from %s, because on %s these tables do not exist: %s",
				r.source, r.node, names(missing))
	}
	w.bin, err = findDump(ctx, r.Fill.Bin, r.state(r.source).Version/10000)
	return w, err
}

// ownTables is like present, but leaves out tables that an extension has created, and may have filled.
func (r *filling) ownTables(ctx context.Context) (there, missing []topology.TableName, err error) {
	there, missing, err = r.present(ctx)
	if err != nil {
		return nil, nil, err
	}
	var theirs []topology.TableName
	err = r.Servers[r.node].JSON(ctx, &theirs, presentSQL+" AND "+ofExtension)
	return slices.DeleteFunc(there, func(t topology.TableName) bool { return slices.Contains(theirs, t) }), missing, err
}

func (r *filling) dumpable(ctx context.Context) error {
	_, err := r.schemaWork(ctx)
	return err
}

// schema creates the source's tables on the node, unless they exist.
func (r *filling) schema(ctx context.Context) error {
	if err := inOrder(ctx, r.loadTables, r.bringSettings, r.nameLackingGrants); err != nil {
		return err
	}
	if r.Plan.Kind == planner.Add {
		if err := r.publish(ctx); err != nil {
			return err
		}
	}
	for _, p := range r.peers {
		if _, err := r.Engine.Published(ctx, r.node, r.back[p].Publications); err != nil {
			return err
		}
	}
	return inOrder(ctx, r.admitToJournal, r.rights) // the rights again, now that the tables exist
}

// loadTables runs the part of the dump that comes before the rows, in one transaction. It rehearses the
// rest, so that a missing privilege shows now and not after hours of copying.
func (r *filling) loadTables(ctx context.Context) error {
	w, err := r.schemaWork(ctx)
	if err != nil || w.bin == "" {
		return err
	}
	d, err := r.readDump(ctx, w.bin)
	r.afterRows = d.afterRows
	if err != nil || !w.tables {
		return err
	}
	err = r.load(ctx, dropOwnPublications, markUnindexed, d.beforeRows, "SAVEPOINT rehearsal", d.afterRows, "ROLLBACK TO rehearsal")
	if err != nil {
		return err
	}
	return r.emptyTables(ctx) // rows that extensions have inserted
}

// loadIndexes runs the part of the dump that comes after the rows, if there is one.
func (r *filling) loadIndexes(ctx context.Context) error {
	if r.afterRows == "" {
		return nil
	}
	err := r.load(ctx, r.afterRows, "SELECT pg_catalog.pg_replication_origin_drop("+unindexed+")")
	if err == nil {
		r.afterRows = ""
	}
	return err
}

// load runs scripts on the node in one transaction.
func (r *filling) load(ctx context.Context, scripts ...string) error {
	conn, err := r.schemaSession(ctx, r.node)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn)
	for _, sql := range slices.Concat([]string{"BEGIN"}, scripts, []string{"COMMIT"}) {
		if err := conn.Exec(ctx, sql).Close(); err != nil {
			return bySuperuser(r.node, postgres.Wrap(r.node, err), "load the output of pg_dump --schema-only --no-subscriptions from "+r.source)
		}
	}
	return nil
}
