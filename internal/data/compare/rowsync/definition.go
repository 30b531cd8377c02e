package rowsync

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// definition is a table's definition on one node, with the server properties that determine how its rows can be hashed.
type definition struct {
	*schema.Table
	// Version is the server's server_version_num.
	Version int64
	// Hashes is a fingerprint of the server's hash functions and encoding.
	Hashes string
}

// serverSQL selects the version, and hashes a value of each type that a schema.Hasher knows.
const serverSQL = `SELECT current_setting('server_version_num'), getdatabaseencoding() || ' ' || hash_record_extended(ROW(true, 1::int2, -2::int4, 3::int8, 4::oid,
	'a'::text COLLATE "C", 'b '::bpchar COLLATE "C", 'c'::name COLLATE "C", 'd'::"char", 'e'::bytea, 'f0000000-0000-0000-0000-000000000000'::uuid,
	'2001-02-03'::date, '04:05:06.789'::time, '2001-02-03 04:05:06.789'::timestamp, '2001-02-03 04:05:06.789+01'::timestamptz,
	'01:02:03:04:05:06'::macaddr, '10.0.0.1/8'::inet, '-1234567.890'::numeric, 1.5::float4, -2.5::float8), 1)`

// hashable returns the Hasher for these columns. It returns nil if the servers hash differently, because their versions,
// architectures or encodings differ.
func hashable(defs []*definition, columns []string) schema.Hasher {
	oldest, tables := defs[0].Version, make([]*schema.Table, len(defs))
	for i, d := range defs {
		if d.Hashes != defs[0].Hashes {
			return nil
		}
		oldest, tables[i] = min(oldest, d.Version), d.Table
	}
	return schema.NewHasher(tables, columns, int(oldest/10000))
}

// errNoTable says that a node has no such table.
var errNoTable = errors.New("the table does not exist on this node")

func define(ctx context.Context, conn *pgconn.PgConn, name topology.TableName) (*definition, error) {
	all, err := defineAll(ctx, conn, []topology.TableName{name})
	if err == nil && all[name] == nil {
		err = errNoTable
	}
	return all[name], err
}

// defineAll returns the definitions of the tables that exist. On error it still returns those that could be read.
func defineAll(ctx context.Context, conn *pgconn.PgConn, names []topology.TableName) (map[topology.TableName]*definition, error) {
	request := schema.NewRequest(names, schema.WithKeys, schema.WithSize)
	got := db.Ask(ctx, conn, append([]db.Statement{{SQL: serverSQL}}, request.Statements()...)...)
	if got[0].Err != nil {
		return nil, got[0].Err
	}
	var version int64
	if err := db.Numbers(got[0].Rows[0], &version); err != nil {
		return nil, err
	}
	tables, err := request.Tables(got[1:])
	all := make(map[topology.TableName]*definition, len(tables))
	for _, t := range tables {
		if t != nil {
			all[t.Name] = &definition{Table: t, Version: version, Hashes: string(got[0].Rows[0][1])}
		}
	}
	return all, err
}

// keys returns the columns of each index that identifies all rows, the primary key first. It skips indexes with nullable
// columns: even a replica identity may contain NULL, in rows that are older than a NOT VALID constraint.
func (d *definition) keys() (out [][]string) {
	for _, k := range d.Keys {
		names := schema.KeyNames(k.Columns)
		if !slices.ContainsFunc(names, func(name string) bool { c, _ := d.Column(name); return !c.NotNull }) {
			out = append(out, names)
		}
	}
	return out
}

// has reports whether one of the table's keys consists of exactly these columns.
func (d *definition) has(key []string) bool {
	return slices.ContainsFunc(d.keys(), func(k []string) bool {
		return len(k) == len(key) && !slices.ContainsFunc(key, func(name string) bool { return !slices.Contains(k, name) })
	})
}

// altered reports whether now, the table's definition as read later, has different columns or is missing.
func (d *definition) altered(now *schema.Table) bool {
	return now == nil || !slices.EqualFunc(now.Columns, d.Columns, func(a, b schema.Column) bool {
		return a.Name == b.Name && a.Generated == b.Generated && a.BuiltinType == b.BuiltinType && a.NotNull == b.NotNull
	})
}
