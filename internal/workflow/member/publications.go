package member

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"healer/config"
	"healer/internal/codes"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// firstPublication is the publication of a mesh that has grown from a single server.
const firstPublication = "mesh"

// userTable is a table that a publication may have.
type userTable struct {
	topology.TableName
	// Root is set unless it is a partition, Leaf unless it has partitions, Keyed if it has a replica identity.
	Root, Leaf, Keyed bool
}

type userTables []userTable

func (all userTables) names(wanted func(userTable) bool) (out []topology.TableName) {
	for _, t := range all {
		if wanted(t) {
			out = append(out, t.TableName)
		}
	}
	return out
}

const (
	ofExtension = `EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = c.oid AND deptype = 'e')`
	ofHealer    = `c.relnamespace IN (SELECT oid FROM pg_namespace WHERE nspname = '` + schema.JournalSchema + `')`
	// isUserTable leaves out Healer's own tables, and those of extensions, which fill them on each node.
	isUserTable = `c.relkind IN ('r', 'p') AND pg_relation_is_publishable(c.oid) AND NOT ` + ofExtension + ` AND NOT ` + ofHealer
)

func (r *filling) userTables(ctx context.Context, node string) (all userTables, err error) {
	err = r.Servers[node].JSON(ctx, &all, `SELECT coalesce(jsonb_agg(jsonb_build_object('schema', n.nspname, 'name', c.relname,
			'root', NOT c.relispartition, 'leaf', c.relkind = 'r', 'keyed', c.relreplident = 'f' OR pg_get_replica_identity_index(c.oid) IS NOT NULL)
			ORDER BY n.nspname, c.relname), '[]')
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE `+isUserTable)
	return all, err
}

// ownerSQL picks a role that may apply changes: Healer's if that is a superuser, else the owner of most tables.
const ownerSQL = `SELECT to_jsonb(coalesce((SELECT pg_get_userbyid(mode() WITHIN GROUP (ORDER BY c.relowner)) FROM pg_class c
		WHERE ` + isUserTable + ` AND NOT current_setting('is_superuser')::boolean), current_user))`

const unfitSQL = `SELECT to_jsonb(EXISTS (SELECT FROM pg_roles
	WHERE rolname = $1 AND NOT (rolcanlogin AND has_database_privilege(oid, current_database(), 'CREATE'))))`

// firstOwner returns the role that will own the first publication and the subscriptions.
func (r *filling) firstOwner(ctx context.Context) (string, error) {
	s := r.Servers[r.source]
	var owner string
	var unfitHere, unfitThere bool
	if err := s.JSON(ctx, &owner, ownerSQL); err != nil {
		return "", err
	}
	if err := errors.Join(s.JSON(ctx, &unfitHere, unfitSQL, owner), r.Servers[r.node].JSON(ctx, &unfitThere, unfitSQL, owner)); err != nil || !unfitHere && !unfitThere {
		return owner, err
	}
	r.unpublishable = Obstacles(r.unpublishable, codes.New("subscription_owner").
		Remedyf("on every server: ALTER ROLE %[1]s LOGIN; GRANT CREATE ON DATABASE %[2]s TO %[1]s",
			postgres.Ident(owner), postgres.Ident(s.Database())).
		Errorf("role %q owns the tables, but lacks the privileges to own a publication and subscriptions", owner))
	return owner, nil
}

// definitionsSQL has, by name, the statements that create the publications $1. The tables that are listed for a
// publication of all tables are its exceptions, from PostgreSQL 19 on.
const definitionsSQL = `SELECT coalesce(jsonb_object_agg(pubname, format(
	'CREATE PUBLICATION %1$I%2$s WITH (publish = %3$L, publish_via_partition_root = %4$s%5$s); ALTER PUBLICATION %1$I OWNER TO %6$s', pubname,
	' FOR ' || CASE WHEN puballtables THEN concat(sequences || ', ', 'ALL TABLES',
		(SELECT ' EXCEPT (' || string_agg('TABLE ONLY ' || prrelid::regclass, ', ' ORDER BY prrelid) || ')'
			FROM pg_publication_rel WHERE prpubid = p.oid))
	WHEN sequences IS NOT NULL THEN sequences ELSE (SELECT string_agg(what, ', ' ORDER BY what) FROM (
		SELECT concat('TABLE ONLY ', prrelid::regclass,
			(SELECT ' (' || string_agg(quote_ident(attname), ', ') || ')' FROM pg_attribute WHERE attrelid = prrelid AND attnum = ANY (prattrs)),
			' WHERE (' || pg_get_expr(prqual, prrelid) || ')')
			FROM pg_publication_rel JOIN pg_class c ON c.oid = prrelid WHERE prpubid = p.oid AND NOT ` + ofHealer + `
		UNION ALL SELECT 'TABLES IN SCHEMA ' || pnnspid::regnamespace FROM pg_publication_namespace WHERE pnpubid = p.oid) o(what)) END,
	concat_ws(', ', CASE WHEN pubinsert THEN 'insert' END, CASE WHEN pubupdate THEN 'update' END,
		CASE WHEN pubdelete THEN 'delete' END, CASE WHEN pubtruncate THEN 'truncate' END), pubviaroot::text,
	CASE WHEN to_jsonb(p) ->> 'pubgencols' = 's' THEN ', publish_generated_columns = stored' END, pubowner::regrole)), '{}')
	FROM pg_publication p LEFT JOIN (SELECT 'ALL SEQUENCES') s(sequences) ON to_jsonb(p) -> 'puballsequences' = 'true'
	WHERE pubname = ANY ($1)`

// planPublications finds the replicated tables, and the publications that the source and the node lack.
func (r *filling) planPublications(ctx context.Context) (err error) {
	wanted := r.to[r.source].Publications
	var source, own map[string]string
	if err := errors.Join(r.Servers[r.source].JSON(ctx, &source, definitionsSQL, wanted), r.Servers[r.node].JSON(ctx, &own, definitionsSQL, wanted)); err != nil {
		return err
	}
	r.publishing = map[string][]string{}
	if len(source) == 0 && len(r.peers) == 1 {
		source[firstPublication], err = r.planFirstPublication(ctx)
		r.publishing[r.source] = []string{source[firstPublication]}
	} else {
		err = r.readPublished(ctx)
	}
	for _, name := range wanted {
		if own[name] == "" {
			r.publishing[r.node] = append(r.publishing[r.node], source[name])
		}
	}
	return err
}

// planFirstPublication returns the statement that creates the first publication. It lists each table, because FOR ALL TABLES
// would need a superuser, now and for every later node.
func (r *filling) planFirstPublication(ctx context.Context) (string, error) {
	all, err := r.userTables(ctx, r.source)
	if err != nil {
		return "", err
	}
	if keyless := all.names(func(t userTable) bool { return t.Leaf && !t.Keyed }); len(keyless) > 0 {
		r.unpublishable = Obstacles(r.unpublishable, codes.New("no_key").On(r.source).
			Remedyf("add a primary key, or ALTER TABLE %s REPLICA IDENTITY FULL; or choose the tables: "+
				"CREATE PUBLICATION %s FOR TABLE ...", schema.QuoteTable(keyless[0]), firstPublication).
			Errorf("these tables have no replica identity, "+
				"so PostgreSQL would refuse UPDATE and DELETE on them once they are published: %s", names(keyless)))
	}
	var roots []string
	r.tables = nil
	for _, t := range all {
		if t.Root {
			roots = append(roots, schema.QuoteTable(t.TableName))
		}
		if t.Leaf {
			r.tables = append(r.tables, engine.Replica{TableName: t.TableName})
		}
	}
	if len(r.tables) == 0 {
		return "", codes.New("nothing_published").On(r.source).Remedy("create your tables there first").
			Errorf("the database has no table to replicate")
	}
	if r.Config.Schema.Heal != config.HealSchema {
		r.note("publication %s contains the tables that exist now; add future tables to it on every node (docs/operating/nodes.md#from-a-single-server)", firstPublication)
	}
	return fmt.Sprintf("CREATE PUBLICATION %[1]s FOR TABLE %[2]s; ALTER PUBLICATION %[1]s OWNER TO %[3]s",
		firstPublication, strings.Join(roots, ", "), postgres.Ident(r.to[r.source].Owner)), nil
}

// publish creates the publications that are still missing: the node may have got them with its schema.
func (r *filling) publish(ctx context.Context) error {
	if err := r.planPublications(ctx); err != nil || r.unpublishable != nil {
		return Obstacles(r.unpublishable, err)
	}
	for _, node := range []string{r.node, r.source} {
		if err := r.define(ctx, node, r.publishing[node]); err != nil {
			return err
		}
	}
	return r.readPublished(ctx)
}

// define runs DDL on a node, each in a transaction.
func (r *filling) define(ctx context.Context, node string, all []string) error {
	for _, sql := range all {
		err := r.Servers[node].Tx(ctx, []string{postgres.LockWait}, func(tx postgres.Tx) error { return postgres.DDL(ctx, tx, sql) })
		if err != nil {
			return bySuperuser(node, err, sql)
		}
	}
	return nil
}

// bySuperuser adds to a privilege error the hint to run do as a superuser.
func bySuperuser(node string, err error, do string) error {
	fault, ok := errors.AsType[*topology.Fault](err)
	if !ok || !postgres.Is(err, "42501") { // insufficient_privilege
		return err
	}
	return codes.New(fault.Code).On(node).Class(fault.Class).
		Remedyf("as a superuser on %s: %s; then run the command again", node, do).
		Wrap(fault.Err)
}
