package wal

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Catalog looks up the current names of the tables and columns in a node's WAL, on that same node. Decoded changes carry the
// names from the time of the change; only a table's OID and a column's attnum survive a rename.
type Catalog struct {
	stream *Stream
	conn   *pgconn.PgConn
	// commits caches the commit LSN of each alteration that was looked up.
	commits map[Alteration]topology.LSN
	// ahead holds prefetched results of presentSQL, by table name.
	ahead schema.Ahead[db.Rows]
}

// NewCatalog takes a stream, and a session on the same node that is configured with db.TextSettings. Only the goroutine that
// reads the stream may use the Catalog.
func NewCatalog(stream *Stream, conn *pgconn.PgConn) *Catalog {
	return &Catalog{stream: stream, conn: conn, commits: map[Alteration]topology.LSN{}}
}

// Expect announces the tables that Present may be called for, so that they can be prefetched together from a distant server.
func (c *Catalog) Expect(tables []topology.TableName) { c.ahead.Expected = tables }

// Publications returns those through which the stream is decoded.
func (c *Catalog) Publications() []string { return c.stream.opts.Publications }

// Alteration identifies the transaction that last wrote a system catalog row.
type Alteration struct {
	// At is its commit timestamp in microseconds since 2000, Origin the id of its replication origin;
	// both are 0 if they are not known.
	XID, At, Origin int64
}

// Present describes the current state of a relation that appears in the WAL.
type Present struct {
	// Rel has the current names, with the columns in the order of the logged tuples.
	Rel *Relation
	// Dropped is set if the table no longer exists; Rel then is as it was logged.
	Dropped bool
	// Replaced is set if the logged name now belongs to another table.
	Replaced bool
	// Columns lists all of the table's current columns.
	Columns []string
	// Unclear explains why the logged columns cannot be matched to the current ones. If it is set, only the table
	// name in Rel is current.
	Unclear error
	// By lists the alterations of the tables and columns that have lost or taken over one of the logged names.
	By []Alteration
}

// Present looks up the current state of a relation. It must be called while the stream is at a change of that relation. The
// result is valid until the stream sends a new Relation message for it, or the table is altered.
func (c *Catalog) Present(ctx context.Context, logged *Relation) (Present, error) {
	p, ok, err := c.unaltered(ctx, logged)
	if err == nil && !ok {
		p, err = c.altered(ctx, logged)
	}
	if err != nil {
		return Present{}, fmt.Errorf("cannot match table %s, as named in the WAL, to a current table on %s: %w", logged.Table, c.stream.opts.Node, err)
	}
	return p, nil
}

// Bind calls Present, and binds the relation to the table's current definition on the same node. The binding is nil if the
// table was dropped or its columns cannot be matched. It has no Key if the logged columns cover none of the table's keys.
func (c *Catalog) Bind(ctx context.Context, logged *Relation) (Present, *Binding, error) {
	now, err := c.Present(ctx, logged)
	if err != nil || now.Dropped || now.Unclear != nil {
		return now, nil, err
	}
	tab, err := schema.ReadTable(ctx, c.conn, now.Rel.Table)
	if err != nil {
		return now, nil, fmt.Errorf("%s: %w", c.stream.opts.Node, err)
	}
	if tab == nil {
		return now, nil, nil
	}
	b := &Binding{Rel: now.Rel, Tab: tab}
	b.ChooseKey()
	return now, b, nil
}

// unaltered answers Present from the prefetched catalog rows, but only if they show the table exactly as it was logged. The
// rows may be older than the change, so no other conclusion can be drawn from them.
func (c *Catalog) unaltered(ctx context.Context, logged *Relation) (p Present, ok bool, err error) {
	if c.ahead.Expected == nil {
		return p, false, nil
	}
	rows, read := c.ahead.Has(logged.Table)
	if !read {
		rows, err = c.ahead.Read(ctx, logged.Table, func(ctx context.Context, names []topology.TableName) ([]db.Rows, error) {
			return c.read(ctx, names, nil)
		})
	}
	if err != nil {
		return p, false, err
	}
	p, attrs, err := c.parse(logged, rows)
	return p, !p.Dropped && asLogged(logged.Columns, attrs), err
}

func (c *Catalog) altered(ctx context.Context, logged *Relation) (Present, error) {
	rows, err := c.read(ctx, []topology.TableName{logged.Table}, number(logged.ID))
	if err != nil {
		return Present{}, err
	}
	p, attrs, err := c.parse(logged, rows[0])
	if err == nil && !p.Dropped && !asLogged(logged.Columns, attrs) {
		err = c.identify(ctx, attrs, &p)
	}
	return p, err
}

// asLogged reports whether the only possible assignment maps each logged column to the attribute of the same name.
func asLogged(columns []RelColumn, attrs []attribute) bool {
	found, ok := align(columns, attrs)
	return ok && slices.EqualFunc(found, columns, func(a attribute, c RelColumn) bool { return a.name == c.Name })
}

// identify gives the logged columns in p their current names.
func (c *Catalog) identify(ctx context.Context, attrs []attribute, p *Present) error {
	columns := p.Rel.Columns
	if err := c.markSpockOmitted(ctx, p.Rel.ID, attrs); err != nil {
		return err
	}
	found, ok := align(columns, attrs)
	if !ok {
		err := c.orderAlterations(ctx, attrs)
		if _, refused := errors.AsType[*pgconn.PgError](err); err != nil && (!refused || c.conn.IsClosed()) {
			return err
		}
		found, ok = align(columns, attrs)
		if !ok {
			p.Unclear = errors.Join(fmt.Errorf("the changes in the WAL have the columns %q, "+
				"and Healer cannot tell how they map to the table's current columns %q", p.Rel.Names(), p.Columns), err)
			return nil
		}
	}
	for i, a := range found {
		if a.name != columns[i].Name {
			columns[i].Name, columns[i].Dropped = a.name, a.dropped
			p.By = append(p.By, a.altered)
		}
	}
	return nil
}

// presentSQL selects the table with a given name, and the table with OID $3 (by default the same one) with its attributes. A
// rename is dated by the table's row type, which is renamed with the table but not touched by TRUNCATE or a rewrite. An
// attribute is older than the change if it was written before the slot's catalog_xmin $4, or together with the system columns,
// that is, by CREATE TABLE. Only the column lists of the stream's publications $5 can leave it out.
func presentSQL() string {
	return `SELECT c.oid, n.nspname, c.relname, a.attname, a.attisdropped,
	a.attgenerated <> '' OR EXISTS (SELECT FROM pg_publication_rel r WHERE r.prrelid = c.oid AND a.attnum <> ALL (r.prattrs::int2[])
		AND r.prpubid IN (SELECT oid FROM pg_publication WHERE pubname = ANY ($5::text[])) OFFSET 0),
	age($4::xid) >= 0 AND age(a.xmin) > age($4::xid),
	a.xmin = (SELECT s.xmin FROM pg_attribute s WHERE s.attrelid = c.oid AND s.attnum = -1),
	coalesce(a.atttypid, 0), coalesce(a.xmin, '0'), ` + schema.AlteredAt("a") + `, ` + schema.AlteredUnder("a") + `,
	y.xmin, ` + schema.AlteredAt("y") + `, ` + schema.AlteredUnder("y") + `
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_type y ON y.oid = c.reltype
LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND c.oid = coalesce($3::oid, c.oid) AND a.attnum > 0
WHERE c.relkind IN ('r', 'p') AND c.oid = ANY (ARRAY[$3::oid,
	(SELECT o.oid FROM pg_class o JOIN pg_namespace s ON s.oid = o.relnamespace WHERE s.nspname = w.schema AND o.relname = w.name)])
ORDER BY a.attnum`
}

// read runs presentSQL for each of the names; id may be nil.
func (c *Catalog) read(ctx context.Context, names []topology.TableName, id []byte) ([]db.Rows, error) {
	got, err := schema.AskTables(ctx, c.conn, names, schema.ForTables(presentSQL(), names, id, c.stream.catalogXmin, db.TextArray(c.Publications())))
	if err != nil {
		return nil, err
	}
	return got[0], nil
}

// parse converts the result of presentSQL into the table's current state and its attributes.
func (c *Catalog) parse(logged *Relation, got db.Rows) (p Present, attrs []attribute, err error) {
	rel := *logged
	rel.Columns = slices.Clone(rel.Columns)
	p = Present{Rel: &rel, Dropped: true}
	for _, r := range got {
		a := attribute{name: string(r[3]), dropped: db.IsTrue(r[4]), optional: db.IsTrue(r[5])}
		var typ int64
		var named Alteration
		if err := db.Numbers(r[8:], &typ, &a.altered.XID, &a.altered.At, &a.altered.Origin, &named.XID, &named.At, &named.Origin); err != nil {
			return p, nil, err
		}
		if string(r[0]) != string(number(logged.ID)) {
			p.Replaced, p.By = true, append(p.By, named)
			continue
		}
		p.Dropped = false
		if name := (topology.TableName{Schema: string(r[1]), Name: string(r[2])}); name != p.Rel.Table {
			p.Rel.Table, p.By = name, append(p.By, named)
		}
		a.typ = uint32(typ) //nolint:gosec // an OID
		if db.IsTrue(r[6]) || db.IsTrue(r[7]) && a.altered.XID != int64(c.stream.xid) {
			a.era = eraBefore
		}
		if !a.dropped {
			p.Columns = append(p.Columns, a.name)
		}
		attrs = append(attrs, a)
	}
	return p, attrs, nil
}

// markSpockOmitted flags the attributes that Spock's output plugin may omit. Spock keeps its column lists outside of
// publications.
func (c *Catalog) markSpockOmitted(ctx context.Context, table uint32, attrs []attribute) error {
	if c.stream.opts.Format == nil {
		return nil
	}
	got, err := db.Query(ctx, c.conn, `SELECT 1 WHERE to_regclass('spock.replication_set_table') IS NOT NULL`)
	if err != nil || len(got) == 0 {
		return err
	}
	got, err = db.Query(ctx, c.conn, `SELECT a.attname FROM spock.replication_set_table t JOIN pg_attribute a ON a.attrelid = t.set_reloid
WHERE a.attrelid = $1::oid AND a.attname::text <> ALL (t.set_att_list)`, number(table))
	for i, a := range attrs {
		attrs[i].optional = a.optional || slices.ContainsFunc(got, func(r [][]byte) bool { return string(r[0]) == a.name })
	}
	return err
}

func number(n uint32) []byte { return strconv.AppendUint(nil, uint64(n), 10) }

// TypeArray formats the types of a relation's columns as a query parameter of type oid[].
func TypeArray(rel *Relation) []byte {
	types := make([]string, len(rel.Columns))
	for i, c := range rel.Columns {
		types[i] = strconv.FormatUint(uint64(c.Type), 10)
	}
	return db.TextArray(types)
}
