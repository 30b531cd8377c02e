package deploy

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/executor"
	"healer/internal/data/db"
	"healer/internal/data/ddl"
	"healer/internal/data/schema"
	"healer/postgres"
	"healer/postgres/mark"
	"healer/topology"
)

// computed returns those of the changes after which a column's values may not be the author's.
func (r *Run) computed(ctx context.Context, changes []ddl.Change) (out []ddl.Change, _ error) {
	for _, c := range changes {
		if c.FromAuthor && c.Op == ddl.Create {
			sql := fmt.Sprintf("SELECT EXISTS (SELECT FROM %s WHERE num_nonnulls(%s) > 0)", schema.QuoteTable(c.To.Table()), schema.QuoteIdent(c.To.Name))
			if err := r.Servers[r.Work.Author].Slow(ctx, sql, nil, &c.FromAuthor); err != nil {
				return nil, err
			}
		}
		if c.FromAuthor || c.Varies {
			out = append(out, c)
		}
	}
	return out, nil
}

// fill returns the mark for a computed column, in the transaction that has made it; one without a Table if there is nothing to
// copy later. A new column gets its values at once, while the table is locked as it was on the author: an UPDATE of a row
// would send NULL to all nodes.
func (r *Run) fill(ctx context.Context, conn *pgconn.PgConn, node string, c ddl.Change) (m mark.Schema, _ error) {
	tab, err := schema.ReadTable(ctx, conn, c.To.Table())
	if err != nil || tab == nil {
		return m, err
	}
	got, err := db.Query(ctx, conn, `SELECT attrelid, attnum, EXISTS (SELECT FROM `+tab.Only()+`) FROM pg_attribute WHERE attrelid = $1::regclass AND attname = $2`,
		[]byte(tab.SQL()), []byte(c.To.Name))
	if err != nil || len(got) == 0 {
		return m, err
	}
	column, _ := tab.Column(c.To.Name)
	atOnce := c.Op == ddl.Create && c.FromAuthor
	if len(tab.Keys) == 0 || column.GeneratedAlways {
		if !atOnce || !db.IsTrue(got[0][2]) {
			return m, nil
		}
		return m, &topology.Fault{
			Code: CodeRefused, Node: node,
			Err:  fmt.Errorf("%s: its values cannot be copied into a table without a key, or a column that is GENERATED ALWAYS", c),
			Hint: "make the change on " + node + " by hand, and copy the rows from " + r.Work.Author + ": healer schema diff shows the statements",
		}
	}
	var table, number int64
	if err := db.Numbers(got[0][:2], &table, &number); err != nil {
		return m, err
	}
	m = mark.Schema{Table: uint32(table), Column: int16(number), Author: r.Work.Author} //nolint:gosec // an oid and an attnum
	if !atOnce {
		return m, nil
	}
	first := &columnCopy{to: conn, source: m.Author, node: node, table: tab, column: column}
	if _, err := r.copyColumn(ctx, first); err != nil || first.nulls {
		return m, err
	}
	// What is NULL now is in rows that the author does not have yet. They get the default there too.
	rest := fmt.Sprintf("UPDATE %s SET %s = DEFAULT WHERE num_nulls(%[2]s) > 0", tab.Only(), schema.QuoteIdent(column.Name))
	return m, asOwners(ctx, conn, node, []ddl.Change{{Owner: c.To.Owner(), SQL: []string{rest}}})
}

// values gives each marked column the values of its author, or while that is away, of the first node. An author may have
// followed another node itself, so there is a pass for each.
func (r *Run) values(ctx context.Context, _ string) (executor.Result, error) {
	columns, authors := map[string][]mark.Schema{}, map[string]bool{}
	for _, node := range r.Sound {
		marks, err := r.marks(ctx, node)
		if err != nil {
			return executor.Result{}, err
		}
		for _, m := range marks {
			if m.Peer = ""; m.Table != 0 && !slices.Contains(columns[node], m) {
				columns[node], authors[m.Author] = append(columns[node], m), true
			}
		}
	}
	var set int64
	for range authors {
		for node, marks := range columns {
			for _, m := range marks {
				n, err := r.copyValues(ctx, node, m)
				if set += n; err != nil {
					return executor.Result{}, err
				}
			}
		}
	}
	for node := range columns {
		if err := r.unmark(ctx, node, func(m mark.Schema) bool { return m.Table != 0 }); err != nil {
			return executor.Result{}, err
		}
	}
	return executor.Result{Evidence: fmt.Sprintf("%d values were replaced", set), Figures: map[string]int64{executor.FigureRepaired: set}}, nil
}

// columnSQL names column $2 of table $1, and takes a snapshot.
const columnSQL = `SELECT n.nspname, c.relname, a.attname, pg_snapshot_xmax(s)::xid, ARRAY(SELECT pg_snapshot_xip(s)::xid)
	FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace, pg_current_snapshot() s
	WHERE a.attrelid = $1::oid AND a.attnum = $2::int2 AND NOT a.attisdropped`

// copyValues replaces a column's values in the rows that the node has now. The source has these versions or later ones after
// a barrier. Later versions have the column on all nodes, so replication makes them equal.
func (r *Run) copyValues(ctx context.Context, node string, m mark.Schema) (int64, error) {
	source := m.Author
	if !slices.Contains(r.Sound, source) {
		source = r.Sound[0]
	}
	if source == node {
		return 0, nil
	}
	to, err := r.nodes.Session(ctx, node)
	if err != nil {
		return 0, err
	}
	defer postgres.Hangup(to)
	got, err := db.Query(ctx, to, columnSQL, strconv.AppendUint(nil, uint64(m.Table), 10), strconv.AppendInt(nil, int64(m.Column), 10))
	if err != nil || len(got) == 0 {
		return 0, postgres.Wrap(node, err)
	}
	tab, err := schema.ReadTable(ctx, to, topology.TableName{Schema: string(got[0][0]), Name: string(got[0][1])})
	if err != nil || tab == nil || len(tab.Keys) == 0 {
		return 0, postgres.Wrap(node, err)
	}
	if err := r.barrier(ctx); err != nil {
		return 0, err
	}
	if err := db.Configure(ctx, to, append(db.WriterSettings(), db.Set("lock_timeout", strconv.FormatInt(lockWait.Milliseconds(), 10)))); err != nil {
		return 0, postgres.Wrap(node, err)
	}
	c := &columnCopy{to: to, source: source, node: node, table: tab, snapshot: got[0][3:]}
	c.column, _ = tab.Column(string(got[0][2]))
	return r.copyColumn(ctx, c)
}
