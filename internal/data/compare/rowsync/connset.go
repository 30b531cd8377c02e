package rowsync

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/sql/db"
)

// connSet holds one connection to each node. Each connection is used by one goroutine at a time.
type connSet struct {
	nodes   []Node
	timeout time.Duration
	// settings are additional settings of its sessions.
	settings []string
	conns    []*pgconn.PgConn
}

func newConnSet(nodes []Node, timeout time.Duration, settings ...string) *connSet {
	return &connSet{nodes: nodes, timeout: timeout, settings: settings, conns: make([]*pgconn.PgConn, len(nodes))}
}

// open reports whether there is a connection to a node.
func (c *connSet) open(at int) bool { return c.conns[at] != nil && !c.conns[at].IsClosed() }

// conn returns the connection to a node, and opens it if necessary.
func (c *connSet) conn(ctx context.Context, at int) (*pgconn.PgConn, error) {
	if c.open(at) {
		return c.conns[at], nil
	}
	conn, err := c.nodes[at].Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := session(ctx, conn, c.timeout, c.settings...); err != nil {
		_ = conn.Close(context.WithoutCancel(ctx))
		return nil, fmt.Errorf("%s: %w", c.nodes[at].Name, err)
	}
	c.conns[at] = conn
	return conn, nil
}

// ask runs a query on one node.
func (c *connSet) ask(ctx context.Context, at int, sql string, params ...[]byte) ([][][]byte, error) {
	conn, err := c.conn(ctx, at)
	if err != nil {
		return nil, err
	}
	got, err := db.Query(ctx, conn, sql, params...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.nodes[at].Name, err)
	}
	return got, nil
}

// script runs statements without parameters on one node, in one round trip, and stops at the first that fails. It returns the
// result of the last statement.
func (c *connSet) script(ctx context.Context, at int, statements ...string) ([][][]byte, error) {
	conn, err := c.conn(ctx, at)
	if err != nil {
		return nil, err
	}
	got, err := conn.Exec(ctx, strings.Join(statements, "; ")).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.nodes[at].Name, err)
	}
	return got[len(got)-1].Rows, nil
}

// statement is SQL that is sent together with others.
type statement struct {
	sql    string
	params [][]byte
	// local is run first, in the same transaction. It may be empty.
	local string
}

// askAll runs statements on one node, each in its own transaction but all in one round trip. The result of a failed statement
// is nil.
func (c *connSet) askAll(ctx context.Context, at int, statements []statement) ([][][][]byte, error) {
	conn, err := c.conn(ctx, at)
	if err != nil {
		return nil, err
	}
	p := conn.StartPipeline(ctx)
	for _, s := range statements {
		if s.local != "" {
			p.SendQueryParams(s.local, nil, nil, nil, nil)
		}
		p.SendQueryParams(s.sql, s.params, nil, nil, nil)
		p.SendPipelineSync()
	}
	if err := p.Flush(); err != nil {
		return nil, errors.Join(err, p.Close())
	}
	out := make([][][][]byte, len(statements))
	for i := 0; i < len(out); {
		got, err := p.GetResults()
		var failed *pgconn.PgError
		switch got := got.(type) {
		case *pgconn.ResultReader:
			r := got.Read()
			out[i] = r.Rows
			if r.Err != nil {
				out[i] = nil
			}
		case *pgconn.PipelineSync:
			i++
		default:
			out[i] = nil
			if !errors.As(err, &failed) {
				return nil, errors.Join(fmt.Errorf("%s: %w", c.nodes[at].Name, err), p.Close())
			}
		}
	}
	return out, p.Close()
}

func (c *connSet) close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	for _, conn := range c.conns {
		if conn != nil {
			_ = conn.Close(ctx) // the socket is closed whatever the error
		}
	}
}
