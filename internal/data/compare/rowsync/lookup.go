package rowsync

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

// Lookups holds a read-only session on each node, in which values have the same text format as in a comparison.
type Lookups struct{ conns *connSet }

// NewLookups returns Lookups that connect to each node on first use.
func NewLookups(nodes []Node) Lookups {
	return Lookups{newConnSet(nodes, time.Hour, "lock_timeout = '1min'", "enable_seqscan = on", "enable_bitmapscan = on")}
}

// Conn returns the session on a node.
func (l Lookups) Conn(ctx context.Context, node string) (*pgconn.PgConn, error) {
	at := slices.IndexFunc(l.conns.nodes, func(n Node) bool { return n.Name == node })
	if at < 0 {
		return nil, fmt.Errorf("internal error (please report it as a bug): cannot read rows on node %q, because it is not one of the nodes being compared", node)
	}
	return l.conns.conn(ctx, at)
}

// Query runs a statement with one text[] parameter for each column of rows, which must not be empty. NULL is nil, both in rows
// and in the result.
func (l Lookups) Query(ctx context.Context, node, sql string, rows [][][]byte) ([][][]byte, error) {
	conn, err := l.Conn(ctx, node)
	if err != nil {
		return nil, err
	}
	params, types := make([][]byte, len(rows[0])), pgtype.NewMap()
	for c := range params {
		column := make([]pgtype.Text, len(rows))
		for i, row := range rows {
			column[i] = pgtype.Text{String: string(row[c]), Valid: row[c] != nil}
		}
		params[c], err = types.Encode(pgtype.TextArrayOID, pgtype.BinaryFormatCode, column, nil)
		if err != nil {
			return nil, err
		}
	}
	got := conn.ExecParams(ctx, sql, params, nil, []int16{pgtype.BinaryFormatCode}, nil).Read()
	return got.Rows, got.Err
}

// Close ends the sessions. The zero value has none.
func (l Lookups) Close(ctx context.Context) {
	if l.conns != nil {
		l.conns.close(ctx)
	}
}
