package subtables

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"healer/internal/codes"
	"healer/internal/concurrent/parallel"
	"healer/internal/mesh"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/engine"
	"healer/topology"
)

// Offer says which of a subscription's tables the provider actually publishes. It is read only for built-in replication: with an
// extension, tables that the provider does not send are reported as Unreceived.
type Offer struct {
	engine.Pair
	Subscription topology.Subscription
	// Sent identifies, for each published table, the catalog rows that publish it. The identifiers change if a table is removed
	// from its publication and added again.
	Sent map[topology.TableName][]string
	// Recorded holds the tables that were created by a migration which Healer's event triggers recorded, and that have been
	// published ever since.
	Recorded map[topology.TableName]bool
	// Withheld lists the subscription's tables that are not published, sorted. The slot advances past their changes without an
	// error.
	Withheld []topology.TableName
	// Gone are the subscription's publications that do not exist.
	Gone []string

	// version is the provider's server_version_num.
	version int
}

const (
	subscribedSQL = `SELECT n.nspname, c.relname FROM pg_subscription_rel r JOIN pg_class c ON c.oid = r.srrelid
		JOIN pg_namespace n ON n.oid = c.relnamespace WHERE r.srsubid = $1 AND c.relkind <> 'S'`
	// entriesSQL selects the published tables. Its last column is Offer.Recorded: only Healer's event triggers add a table to a
	// subscription in the transaction that creates the table. The time of creation is the commit timestamp of the pg_depend row
	// for the table's row type, which is as old as the table.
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

// ask runs statements on a node in a new session with a short lock_timeout.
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

// Native returns a link's subscription, and reports whether it uses built-in replication and both nodes could be read.
func Native(g *mesh.Group, link engine.Pair) (topology.Subscription, bool) {
	from, _ := g.Seen.Node(link.From)
	to, _ := g.Seen.Node(link.To)
	sub, reads := to.From(link.From)
	return sub, reads && from.Reachable && to.Engine == ""
}

// ReadOffers concurrently reads the Offer of each of the group's links that uses built-in replication.
func ReadOffers(ctx context.Context, g *mesh.Group) (out []Offer, _ error) {
	for _, link := range g.Links {
		if sub, native := Native(g, link); native {
			from, _ := g.Seen.Node(link.From)
			out = append(out, Offer{Pair: link, Subscription: sub, version: from.Version})
		}
	}
	return out, parallel.Each(out, func(i int, _ Offer) error { return out[i].read(ctx, g) })
}

// read believes that a table is withheld only at the second reading. pg_get_publication_tables lists the tables before it waits for
// their locks, and so has neither the old nor the new table of a migration that replaces one meanwhile.
func (o *Offer) read(ctx context.Context, g *mesh.Group) error {
	unread := *o
	if err := o.readOnce(ctx, g); err != nil || len(o.Withheld) == 0 {
		return err
	}
	*o = unread
	return o.readOnce(ctx, g)
}

// readOnce queries the subscriber before the provider. A new table is published before it is subscribed to, so in this order it
// cannot appear to be withheld.
func (o *Offer) readOnce(ctx context.Context, g *mesh.Group) error {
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
		entries[tableOf(r)] = append(entries[tableOf(r)], string(r[2]))
		if db.IsTrue(r[3]) {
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
	// A migration from a third node may have reached the subscriber before the provider. Ignore tables that the provider does not
	// have yet: it publishes them when it creates them.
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

// Faulty returns the withheld tables that seem to be withheld by mistake, because another link still sends them. A table that no
// link sends is assumed to have been removed from replication on purpose, unless all the subscription's publications are gone.
func (o Offer) Faulty(all []Offer) []topology.TableName {
	return slices.DeleteFunc(slices.Clone(o.Withheld), func(t topology.TableName) bool {
		return len(o.Gone) < len(o.Subscription.Publications) && !slices.ContainsFunc(all, func(other Offer) bool { return other.Sent[t] != nil })
	})
}

// Finding describes the given withheld tables as a problem to report for the provider.
func (o Offer) Finding(tables []topology.TableName) topology.Finding {
	quoted := make([]string, min(len(tables), tablesNamed))
	for i := range quoted {
		quoted[i] = schema.QuoteTable(tables[i])
	}
	list := strings.Join(quoted, ", ")
	if len(tables) > len(quoted) {
		list += ", ..."
	}
	f := codes.New("table_withheld").
		Findingf("%s does not receive the changes that %s makes to %s: ", o.To, o.From, Names(tables))
	if len(o.Gone) == 0 {
		f.Detail += "the cause is a table that is no longer in publication " + strings.Join(o.Subscription.Publications, " or ")
		f.Remedy = fmt.Sprintf("on %s, create any table that was dropped, then run: ALTER PUBLICATION %s ADD TABLE %s; or, if the removal is intended, on %s: "+
			"ALTER SUBSCRIPTION %s REFRESH PUBLICATION WITH (copy_data = false)",
			o.From, postgres.Ident(o.Subscription.Publications[0]), list, o.To, postgres.Ident(o.Subscription.Name))
		return f
	}
	f.Detail += "publication " + strings.Join(o.Gone, ", ") + " does not exist"
	f.Remedy = fmt.Sprintf("on %s, create the publication as on the other nodes, such as: CREATE PUBLICATION %s FOR TABLE %s", o.From, postgres.Ident(o.Gone[0]), list)
	if o.version < 180000 { // before 18, decoding fails at any change that is older than the publication
		f.Remedy += fmt.Sprintf("; then, if the subscription still fails: SELECT pg_replication_slot_advance(%s, pg_current_wal_lsn())", postgres.Literal(o.Subscription.Slot))
	}
	return f
}

// refuseWithheld returns a fault if a link that is about to be refreshed has Faulty tables that still exist on its provider. The
// refresh would remove them from the subscription, and nothing would then show that their changes are missing. A table that the
// provider no longer has is not a reason to refuse, because it shows as a difference between the schemas.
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
			return codes.New(f.Code).On(o.From).Remedy(f.Remedy).
				Errorf("%s; Healer cannot tell whether that is intended, and leaves the subscription as it is",
					f.Detail)
		}
	}
	return nil
}
