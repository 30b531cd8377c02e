package replay

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/codes"
	"healer/internal/data/carry/apply"
	"healer/internal/data/server/wal"
	"healer/internal/sql/db"
	"healer/internal/sql/schema"
	"healer/topology"
)

// Sieve evaluates the row filters between the origin and the target, which is necessary because the source's WAL has all rows.
// As in pglogical, a filter is applied to the new row or, for a DELETE, to the logged part of the old row. A filter that
// evaluates to NULL excludes the row.
type Sieve struct {
	node    string
	conn    *pgconn.PgConn
	filters map[topology.TableName]string
	built   map[string]*pgconn.StatementDescription
}

// NewSieve takes the filter of each table, as SQL over unqualified columns, and a
// connection to the node on which they are evaluated. The connection belongs to the Sieve
// from then on.
func NewSieve(ctx context.Context, node string, conn *pgconn.PgConn, filters map[topology.TableName]string) (*Sieve, error) {
	s := &Sieve{node: node, conn: conn, filters: filters, built: map[string]*pgconn.StatementDescription{}}
	return s, db.Configure(ctx, conn, db.TextSettings())
}

// Close closes the connection. It may be called on a nil Sieve.
func (s *Sieve) Close(ctx context.Context) error {
	if s == nil {
		return nil
	}
	return s.conn.Close(ctx)
}

// filter returns the filter of a table, if it has one.
func (s *Sieve) filter(t topology.TableName) (string, bool) {
	if s == nil {
		return "", false
	}
	f, ok := s.filters[t]
	return f, ok
}

// passes reports whether the origin sends the changed row to the target.
func (s *Sieve) passes(ctx context.Context, c *apply.Change) (bool, error) {
	filter, ok := s.filter(c.Table.Rel.Table)
	if !ok {
		return true, nil
	}
	row := c.New
	if row == nil {
		row = c.Old
	}
	params := make([][]byte, len(row))
	for i, d := range row {
		switch d.Kind {
		case wal.DatumText:
			params[i] = append([]byte{}, d.Text...)
		case wal.DatumUnchanged:
			if name := c.Table.Rel.Columns[i].Name; strings.Contains(filter, name) {
				return false, s.fault(c, filter, fmt.Errorf("the filter reads column %q, whose TOASTed value is not in the WAL when an UPDATE leaves it unchanged", name))
			}
		}
	}
	desc, err := s.statement(ctx, c, filter)
	if err != nil {
		return false, s.fault(c, filter, err)
	}
	res := s.conn.ExecStatement(ctx, desc, params, nil, nil).Read()
	if res.Err != nil {
		return false, s.fault(c, filter, res.Err)
	}
	return db.IsTrue(res.Rows[0][0]), nil
}

// statement prepares the filter as a query whose parameters are the table's columns in the stream.
func (s *Sieve) statement(ctx context.Context, c *apply.Change, filter string) (*pgconn.StatementDescription, error) {
	columns := make([]string, len(c.Table.Columns))
	for i, col := range c.Table.Columns {
		columns[i] = "$" + strconv.Itoa(i+1) + "::" + col.Type + " AS " + schema.QuoteIdent(col.Name)
	}
	sql := "SELECT coalesce((" + filter + "), false) FROM (SELECT " + strings.Join(columns, ", ") + ") AS " + schema.QuoteIdent(c.Table.Rel.Table.Name)
	if desc, ok := s.built[sql]; ok {
		return desc, nil
	}
	desc, err := s.conn.Prepare(ctx, "healer_sift_"+strconv.Itoa(len(s.built)), sql, nil)
	if err == nil {
		s.built[sql] = desc
	}
	return desc, err
}

// fault returns the error that stops the replay when a filter cannot be evaluated. A connection error does not become a Fault,
// so that it is retried.
func (s *Sieve) fault(c *apply.Change, filter string, err error) error {
	if s.conn.IsClosed() {
		return fmt.Errorf("cannot evaluate the publication's row filter on %s: %w", s.node, err)
	}
	return codes.New("filter_failed").On(s.node).
		Remedyf("on %s, change the publication's row filter to one that can be evaluated for this row, "+
			"then run the recovery again", s.node).
		Errorf("table %s: the row filter %s cannot be applied: %w", c.Table.Rel.Table, filter, err)
}
