package schemachange

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/server/owner"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// valuesAtOnce is how many rows one statement locks.
const valuesAtOnce = 1000

// selectValues selects a column, the key, and further expressions.
func selectValues(tab *schema.Table, column string, more ...string) string {
	names := schema.ColumnList(append([]string{column}, schema.KeyNames(tab.Keys[0].Columns)...))
	return "SELECT " + strings.Join(append([]string{names}, more...), ", ") + " FROM " + tab.Only() + " t"
}

// fetch runs a query and calls do with the result in batches. It uses a WITH HOLD cursor, so the table is not locked while the
// rows are transferred. Otherwise the next migration would wait for Healer, and clients would queue behind that migration.
func (r *Run) fetch(ctx context.Context, node, query string, do func(db.Rows) error) error {
	from, err := r.reader(ctx, node)
	if err != nil {
		return err
	}
	defer postgres.Hangup(from)
	if err := from.Exec(ctx, "DECLARE v NO SCROLL CURSOR WITH HOLD FOR "+query).Close(); err != nil {
		return postgres.Wrap(node, err)
	}
	for {
		rows, err := db.Query(ctx, from, fmt.Sprintf("FETCH %d FROM v", valuesAtOnce))
		if err != nil || len(rows) == 0 {
			return postgres.Wrap(node, err)
		}
		if err := do(rows); err != nil {
			return err
		}
	}
}

// reader opens a session that has row security off and waits only briefly for locks.
func (r *Run) reader(ctx context.Context, node string) (*pgconn.PgConn, error) {
	return r.open(ctx, node, append(db.TextSettings(), shortLocks(), db.Set("row_security", "off")))
}

func shortLocks() db.Setting {
	return db.Set("lock_timeout", strconv.FormatInt(lockWait.Milliseconds(), 10))
}

// markedColumn is the column that a mark (a server's record of an unfinished schema change) refers to, with a session on its
// node.
type markedColumn struct {
	schema.Column
	to    *pgconn.PgConn
	node  string
	table *schema.Table
	owner owner.Table
	// writing is set once the session's replication origin is set up.
	writing bool
	// identity is set for an identity column. byDefault is the value for a new row, as SQL; empty for NULL.
	identity  bool
	byDefault string
	// exactType is Type with its modifier.
	exactType string
	// first is set for a backfill. It is the column's initial value, as SQL. Rows that keep this value on the origin are not
	// staged.
	first string
	// finalAfterFill is set if replication does the rest once the staged values are written, so the column need not be compared
	// afterwards.
	finalAfterFill bool
}

// columnSQL describes column $2 of table $1.
const columnSQL = `SELECT n.nspname, c.relname, a.attname, a.attidentity <> '', CASE a.attidentity WHEN '' THEN pg_get_expr(d.adbin, d.adrelid)
		ELSE format('nextval(%L)', pg_get_serial_sequence(c.oid::regclass::text, a.attname)) END,
		format_type(a.atttypid, a.atttypmod)
	FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
	LEFT JOIN pg_attrdef d ON (d.adrelid, d.adnum) = (a.attrelid, a.attnum) WHERE a.attrelid = $1::oid AND a.attnum = $2::int2 AND NOT a.attisdropped`

// readColumn describes a marked column. It returns nil if the column or its table's key no longer exists.
func readColumn(ctx context.Context, conn *pgconn.PgConn, node string, m mark.Schema) (*markedColumn, error) {
	got, err := db.Query(ctx, conn, columnSQL, strconv.AppendUint(nil, uint64(m.Table), 10), strconv.AppendInt(nil, int64(m.Column), 10))
	if err != nil || len(got) == 0 {
		return nil, err
	}
	c := &markedColumn{to: conn, node: node, identity: db.IsTrue(got[0][3]), byDefault: string(got[0][4])}
	c.exactType = string(got[0][5])
	c.table, err = schema.ReadTable(ctx, conn, topology.TableName{Schema: string(got[0][0]), Name: string(got[0][1])})
	if err != nil || c.table == nil || len(c.table.Keys) == 0 {
		return nil, err
	}
	c.Column, _ = c.table.Column(string(got[0][2]))
	c.owner, err = owner.ReadTable(ctx, conn, c.table, c.Name)
	return c, err
}

// openColumn is readColumn on a new session for writing. The caller must close the session.
func (r *Run) openColumn(ctx context.Context, node string, m mark.Schema) (*markedColumn, error) {
	conn, err := r.open(ctx, node, append(db.WriterSettings(), shortLocks()))
	if err != nil {
		return nil, err
	}
	c, err := readColumn(ctx, conn, node, m)
	if err != nil || c == nil {
		postgres.Hangup(conn)
		return nil, postgres.Wrap(node, err)
	}
	return c, nil
}

// beginWriting sets up the replication origin that Healer uses for schema changes. The session's writes are then not replicated,
// and are ignored when conflicts are resolved.
func (c *markedColumn) beginWriting(ctx context.Context) error {
	sql := fmt.Sprintf(`SELECT pg_replication_origin_create(%[1]s) WHERE pg_replication_origin_oid(%[1]s) IS NULL;
		SELECT pg_replication_origin_session_setup(%[1]s)`, db.QuoteLiteral(mark.Repair(db.Deployment)))
	err := retryOnLock(ctx, func() error { return postgres.Wrap(c.node, c.to.Exec(ctx, sql).Close()) })
	c.writing = err == nil
	return err
}

// write runs a statement as the table's owner, in a transaction of its own, and returns how many rows it has written.
func (c *markedColumn) write(ctx context.Context, sql string) (n int64, _ error) {
	if !c.writing {
		if err := c.beginWriting(ctx); err != nil {
			return 0, err
		}
	}
	err := retryOnLock(ctx, func() (err error) {
		n, err = owner.Run(ctx, c.to, c.owner.Role, c.owner.Writing(sql)...)
		if err != nil {
			return refused(ctx, c.node, c.owner.Role, c.to, err)
		}
		return nil
	})
	return n, err
}

// update returns a statement that writes rows from selectValues into the table, where the value differs and row t meets the
// condition. The condition may use extra fields of the input rows v; more gives their names.
func (c *markedColumn) update(rows db.Rows, condition string, more ...string) string {
	name := schema.QuoteIdent(c.Name)
	keys, sameKey := joinByKey(c.table)
	return fmt.Sprintf("UPDATE %s t SET %s = v.value::%s FROM %s v(%s) WHERE %s AND %s AND t.%[2]s::text IS DISTINCT FROM v.value::%[3]s::text",
		c.table.Only(), name, c.Type, unnested(rows), strings.Join(slices.Concat([]string{"value"}, keys, more), ", "), sameKey, condition)
}

// joinByKey returns names for the text fields of v that hold a key, and the condition that joins them to row t.
func joinByKey(tab *schema.Table) (fields []string, condition string) {
	var all []string
	for i, k := range tab.Keys[0].Columns {
		fields = append(fields, fmt.Sprint("k", i))
		all = append(all, fmt.Sprintf("t.%s %s v.k%d::%s", schema.QuoteIdent(k.Name), k.EqualityOperator, i, k.Type))
	}
	return fields, strings.Join(all, " AND ")
}

// lookUp evaluates expressions for the rows t with these keys. The result is in the order of the keys, with nil for a missing
// row.
func lookUp(ctx context.Context, conn *pgconn.PgConn, tab *schema.Table, keys []keyset.Key, what ...string) (db.Rows, error) {
	out := make(db.Rows, len(keys))
	fields, sameKey := joinByKey(tab)
	for from := 0; from < len(keys); from += valuesAtOnce {
		var batch db.Rows
		for _, k := range keys[from:min(from+valuesAtOnce, len(keys))] {
			batch = append(batch, k.Values())
		}
		got, err := db.Query(ctx, conn, fmt.Sprintf("SELECT v.i, %s FROM %s WITH ORDINALITY v(%s, i) JOIN %s t ON %s",
			strings.Join(what, ", "), unnested(batch), strings.Join(fields, ", "), tab.Only(), sameKey))
		if err != nil {
			return nil, err
		}
		for _, row := range got {
			var i int64
			if err := db.Numbers(row[:1], &i); err != nil {
				return nil, err
			}
			out[from+int(i)-1] = row[1:]
		}
	}
	return out, nil
}

func keyOf(values [][]byte) keyset.Key {
	key := make(keyset.Key, len(values))
	for i, v := range values {
		key[i] = string(v)
	}
	return key
}

func permuted(key keyset.Key, order []int) (out keyset.Key) {
	for _, i := range order {
		out = append(out, key[i])
	}
	return out
}

// unnested returns the rows as a FROM item with text columns.
func unnested(rows db.Rows) string {
	var arrays []string
	for _, a := range db.ColumnArrays(rows) {
		arrays = append(arrays, db.QuoteLiteral(string(a))+"::text[]")
	}
	return "unnest(" + strings.Join(arrays, ", ") + ")"
}
