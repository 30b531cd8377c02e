package subtables

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/concurrent/parallel"
	"healer/internal/data/server/db"
	"healer/internal/data/server/schema"
	"healer/internal/health/harm"
	"healer/internal/mesh"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Offer is what the provider of a link publishes of the tables that its subscription has. It is read for PostgreSQL's own
// replication: with an extension such tables are Unreceived.
type Offer struct {
	engine.Pair
	Subscription topology.Subscription
	// Sent has, for each table that is published, the catalog entries by which it is. One that left its publication and
	// came back has other entries.
	Sent map[topology.TableName][]string
	// Recorded has those that a recorded migration has made, and that have been published ever since.
	Recorded map[topology.TableName]bool
	// Withheld are those that are not sent, sorted. Their changes are dropped without an error, and the slot moves on.
	Withheld []topology.TableName
	// Gone are the subscription's publications that do not exist.
	Gone []string

	// version is the provider's.
	version int
}

const (
	subscribedSQL = `SELECT n.nspname, c.relname FROM pg_subscription_rel r JOIN pg_class c ON c.oid = r.srrelid
		JOIN pg_namespace n ON n.oid = c.relnamespace WHERE r.srsubid = $1 AND c.relkind <> 'S'`
	// Only the event triggers subscribe to a table in the transaction that makes it. The dependency of its row type is as old as it is.
	entriesSQL = `SELECT n.nspname, c.relname, concat_ws('/', p.oid, r.oid, c.oid), CASE WHEN current_setting('track_commit_timestamp')::boolean THEN (
			SELECT made = (SELECT min(pg_xact_commit_timestamp(xmin)) FROM pg_subscription_rel WHERE srrelid = c.oid)
				AND (pg_xact_commit_timestamp(coalesce(r.xmin, p.xmin)) > made) IS NOT TRUE
			FROM pg_depend d, pg_xact_commit_timestamp(d.xmin) made WHERE classid = 'pg_type'::regclass AND objid = c.reltype AND deptype = 'i' LIMIT 1) END
		FROM pg_publication p CROSS JOIN LATERAL pg_get_publication_tables(p.pubname::text) t
		JOIN pg_class c ON c.oid = t.relid JOIN pg_namespace n ON n.oid = c.relnamespace
		LEFT JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = c.oid WHERE p.pubname = ANY ($1::text[])`
	goneSQL   = `SELECT name FROM unnest($1::text[]) name WHERE NOT EXISTS (SELECT FROM pg_publication WHERE pubname = name)`
	existsSQL = `SELECT n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = w.schema AND c.relname = w.name AND c.relkind IN ('r', 'p')`
)

// ask runs statements in a new session, which waits for no lock for long.
func ask(ctx context.Context, g *mesh.Group, node string, statements ...db.Statement) ([]db.Rows, error) {
	conn, err := g.Session(ctx, node)
	if err != nil {
		return nil, err
	}
	defer postgres.Hangup(conn)
	settings := db.Configuring(conn, []db.Setting{db.Set("search_path", ""), db.Set("lock_timeout", "2s"), db.Set("statement_timeout", "1min"), db.Set("jit", "off")})
	got, err := db.AskAll(ctx, conn, append([]db.Statement{settings}, statements...)...)
	if err != nil {
		return nil, postgres.Wrap(node, err)
	}
	return got[1:], nil
}

func tableOf(row [][]byte) topology.TableName {
	return topology.TableName{Schema: string(row[0]), Name: string(row[1])}
}

func oidOf(sub topology.Subscription) [][]byte { return [][]byte{fmt.Append(nil, sub.ID)} }

// Native returns the subscription of a link, if it is one of PostgreSQL's own between nodes that were read.
func Native(g *mesh.Group, link engine.Pair) (topology.Subscription, bool) {
	from, _ := g.Seen.Node(link.From)
	to, _ := g.Seen.Node(link.To)
	sub, reads := to.From(link.From)
	return sub, reads && from.Reachable && to.Engine == ""
}

// ReadOffers reads the links of the group side by side.
func ReadOffers(ctx context.Context, g *mesh.Group) (out []Offer, _ error) {
	for _, link := range g.Links {
		if sub, native := Native(g, link); native {
			from, _ := g.Seen.Node(link.From)
			out = append(out, Offer{Pair: link, Subscription: sub, version: from.Version})
		}
	}
	return out, parallel.Each(out, func(i int, _ Offer) error { return out[i].read(ctx, g) })
}

// read asks the subscriber first: it gets a new table after the provider has published it.
func (o *Offer) read(ctx context.Context, g *mesh.Group) error {
	subscribed, err := ask(ctx, g, o.To, db.Statement{SQL: subscribedSQL, Params: oidOf(o.Subscription)})
	if err != nil {
		return err
	}
	publications := [][]byte{db.TextArray(o.Subscription.Publications)}
	got, err := ask(ctx, g, o.From, db.Statement{SQL: entriesSQL, Params: publications}, db.Statement{SQL: goneSQL, Params: publications})
	if err != nil {
		return err
	}
	entries := map[topology.TableName][]string{}
	o.Recorded = map[topology.TableName]bool{}
	for _, r := range got[0] {
		if entries[tableOf(r)] = append(entries[tableOf(r)], string(r[2])); db.IsTrue(r[3]) {
			o.Recorded[tableOf(r)] = true
		}
	}
	o.Sent = map[topology.TableName][]string{}
	for _, r := range subscribed[0] {
		if t := tableOf(r); entries[t] != nil {
			o.Sent[t] = entries[t]
		} else {
			o.Withheld = append(o.Withheld, t)
		}
	}
	slices.SortFunc(o.Withheld, topology.TableName.Compare)
	for _, r := range got[1] {
		o.Gone = append(o.Gone, string(r[0]))
	}
	if o.Sent[schema.Journal()] == nil || len(o.Withheld) == 0 {
		return nil
	}
	// A third node's recorded migration may have reached the subscriber first. The provider publishes the table as it gets it.
	o.Withheld, err = existing(ctx, g, o.From, o.Withheld)
	return err
}

// existing returns those of the tables that a node has.
func existing(ctx context.Context, g *mesh.Group, node string, tables []topology.TableName) (out []topology.TableName, _ error) {
	got, err := ask(ctx, g, node, schema.ForTables(existsSQL, tables))
	if err != nil {
		return nil, err
	}
	for _, r := range got[0] {
		out = append(out, tableOf(r[1:]))
	}
	return out, nil
}

// Faulty returns the withheld tables that another link still sends. One that none does was taken out of replication,
// unless the subscription has lost all its publications.
func (o Offer) Faulty(all []Offer) []topology.TableName {
	return slices.DeleteFunc(slices.Clone(o.Withheld), func(t topology.TableName) bool {
		return len(o.Gone) < len(o.Subscription.Publications) && !slices.ContainsFunc(all, func(other Offer) bool { return other.Sent[t] != nil })
	})
}

// Finding is that of the provider, for some of the withheld tables.
func (o Offer) Finding(tables []topology.TableName) topology.Finding {
	quoted := make([]string, min(len(tables), tablesNamed))
	for i := range quoted {
		quoted[i] = schema.QuoteTable(tables[i])
	}
	list := strings.Join(quoted, ", ")
	if len(tables) > len(quoted) {
		list += ", ..."
	}
	f := topology.Finding{Code: harm.TableWithheld, Detail: fmt.Sprintf("%s misses what %s writes to %s: ", o.To, o.From, Names(tables))}
	if len(o.Gone) == 0 {
		f.Detail += "not in publication " + strings.Join(o.Subscription.Publications, " or ") + " any more"
		f.Remedy = fmt.Sprintf("on %s, after creating what is gone: ALTER PUBLICATION %s ADD TABLE %s; or, if it is meant, on %s: ALTER SUBSCRIPTION %s REFRESH PUBLICATION WITH (copy_data = false)",
			o.From, postgres.Ident(o.Subscription.Publications[0]), list, o.To, postgres.Ident(o.Subscription.Name))
		return f
	}
	f.Detail += "publication " + strings.Join(o.Gone, ", ") + " does not exist"
	f.Remedy = fmt.Sprintf("on %s, make it as it is on the other nodes, such as: CREATE PUBLICATION %s FOR TABLE %s", o.From, postgres.Ident(o.Gone[0]), list)
	if o.version < 180000 { // it fails at every change that is older than the publication
		f.Remedy += fmt.Sprintf("; then, if the link still fails: SELECT pg_replication_slot_advance(%s, pg_current_wal_lsn())", postgres.Literal(o.Subscription.Slot))
	}
	return f
}

// refuseWithheld returns a fault if one of these links has Faulty tables that its provider still has. A refresh would drop
// them from its subscription, and then nothing shows that they are missed. One that is gone shows in the schemas.
func refuseWithheld(ctx context.Context, g *mesh.Group, refreshed []engine.Pair) error {
	all, err := ReadOffers(ctx, g)
	if err != nil {
		return err
	}
	for _, o := range all {
		faulty := o.Faulty(all)
		if len(faulty) == 0 || !slices.Contains(refreshed, o.Pair) {
			continue
		}
		tables, err := existing(ctx, g, o.From, faulty)
		if err != nil {
			return err
		}
		if len(tables) > 0 {
			f := o.Finding(tables)
			return &topology.Fault{Class: topology.Permanent, Code: f.Code, Node: o.From, Hint: f.Remedy, Err: fmt.Errorf("%s, and a refresh would hide that", f.Detail)}
		}
	}
	return nil
}
