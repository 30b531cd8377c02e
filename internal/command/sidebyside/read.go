// Package sidebyside shows an operator the columns in which rows differ, with each node's value. Only commands use it:
// they read the values with the operator's own access, and no event, log or agent gets them.
package sidebyside

import (
	"context"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/repair/integrity"
	"healer/internal/sql/db"
	"healer/internal/sql/keyset"
	"healer/internal/sql/schema"
	"healer/postgres"
	"healer/topology"
)

// batch is how many comparisons have their values in memory in full.
const batch = 32

// Request names rows of one table that are to be shown beside each other.
type Request struct {
	Table      topology.TableName
	KeyColumns []string
	Rows       []Row
	// Columns limits the comparison to these; nil for all.
	Columns []string
}

// Row is a row on a node.
type Row struct {
	Node string   `json:"node"`
	Key  []string `json:"key"`
	// Missing is set if the node does not have it.
	Missing bool `json:"missing,omitempty"`
}

// reader keeps one session for each node, and what it has read of their tables.
type reader struct {
	servers map[string]*postgres.Server
	conns   map[string]*pgconn.PgConn
	tables  map[place]*schema.Table
	// failed are the nodes that are not tried again.
	failed map[string]error
}

type place struct {
	node  string
	table topology.TableName
}

// Read returns one comparison for each request. What cannot be read is the Problem of its comparisons.
func Read(ctx context.Context, servers map[string]*postgres.Server, requests []Request) (out []Comparison) {
	r := reader{servers: servers, conns: map[string]*pgconn.PgConn{}, tables: map[place]*schema.Table{}, failed: map[string]error{}}
	defer func() {
		for _, conn := range r.conns {
			postgres.Hangup(conn)
		}
	}()
	for len(requests) > 0 {
		first, n := requests[0], 1
		for n < min(batch, len(requests)) && requests[n].Table == first.Table && slices.Equal(requests[n].KeyColumns, first.KeyColumns) {
			n++
		}
		out, requests = append(out, r.compare(ctx, requests[:n])...), requests[n:]
	}
	return out
}

// found is a row as it was read. Its values are nil if the node lacks it; columns are those of the node's table.
type found struct {
	columns []string
	values  integrity.Row
	err     error
}

// compare reads the rows of one table, with one statement for each node.
func (r reader) compare(ctx context.Context, requests []Request) (out []Comparison) {
	rows, keys, into := make([][]found, len(requests)), map[string][]keyset.Key{}, map[string][]*found{}
	for i, q := range requests {
		rows[i] = make([]found, len(q.Rows))
		for j, row := range q.Rows {
			keys[row.Node], into[row.Node] = append(keys[row.Node], row.Key), append(into[row.Node], &rows[i][j])
		}
	}
	for node := range keys {
		if err := r.read(ctx, place{node, requests[0].Table}, requests[0].KeyColumns, keys[node], into[node]); err != nil {
			for _, f := range into[node] {
				f.err = fmt.Errorf("cannot read the values on %s: %w", node, err)
			}
		}
	}
	for i, q := range requests {
		out = append(out, compare(q, rows[i]))
	}
	return out
}

func (r reader) read(ctx context.Context, at place, keyColumns []string, keys []keyset.Key, into []*found) error {
	conn, err := r.session(ctx, at.node)
	if err != nil {
		return err
	}
	if r.tables[at] == nil {
		r.tables[at], err = schema.ReadTable(ctx, conn, at.table)
		if err != nil {
			return err
		}
	}
	t := r.tables[at]
	if t == nil || t.KeyOn(keyColumns) == nil {
		return fmt.Errorf("cannot look up the row: table %s does not exist on the node, or has no key on the columns %q", at.table, keyColumns)
	}
	columns := t.Stored()
	for _, f := range into {
		f.columns = columns
	}
	return schema.ReadRows(ctx, conn, t, t.KeyOn(keyColumns), keys, columns, func(i int, _ string, values [][]byte) error {
		into[i].values = integrity.RowOf(columns, values)
		return nil
	})
}

// session has the settings of a comparison, so that equal values have the same text. Row security must not make a row look missing.
func (r reader) session(ctx context.Context, node string) (*pgconn.PgConn, error) {
	server, known := r.servers[node]
	if !known {
		return nil, fmt.Errorf("node %s is not in the configuration file", node)
	}
	if r.conns[node] == nil && r.failed[node] == nil {
		conn, err := server.Session(ctx)
		if err == nil {
			r.conns[node] = conn
			err = db.Configure(ctx, conn, append(db.TextSettings(), db.Set("row_security", "off"), db.Set("lock_timeout", "5s")))
		}
		r.failed[node] = err
	}
	return r.conns[node], r.failed[node]
}
