package schemachange_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/lab/localpg/pgtest"
)

// clients write to the tables whose first two columns are a number and the key id. Each has keys of its own, so it knows
// what its rows have to be in the end, on all nodes.
type clients struct {
	*lab
	each []*client
	stop func()
}

// client writes on one node.
type client struct {
	node string
	// first is the lowest of its keys.
	first int
	conn  *pgx.Conn
	r     *rand.Rand
	// committed has its rows, by the OID of their table and by key. A rename does not change that.
	committed map[uint32]map[int]int
	rounds    atomic.Int64
}

func (l *lab) startClients(seed uint64) *clients {
	running, cancel := context.WithCancel(l.Context())
	var wg sync.WaitGroup
	all := &clients{lab: l, stop: func() { cancel(); wg.Wait() }}
	l.Cleanup(all.stop)
	for i, node := range l.Mesh.Names() {
		conn, err := l.Mesh.Node(node).Connect(l.Context())
		l.Must(err)
		c := &client{node: node, first: 10 + i, conn: conn, r: rand.New(rand.NewPCG(seed, uint64(1+i))), committed: map[uint32]map[int]int{}}
		all.each = append(all.each, c)
		wg.Go(func() {
			ctx := context.WithoutCancel(running) // it has to learn the outcome of each statement
			defer func() { _ = conn.Close(ctx) }()
			for tick := time.Tick(100 * time.Millisecond); running.Err() == nil; <-tick {
				if err := c.round(ctx); err != nil {
					l.Errorf("client of %s: %v", node, err)
					return
				}
			}
		})
	}
	return all
}

// await returns when each client has begun and ended a round.
func (all *clients) await() {
	until := map[*client]int64{}
	for _, c := range all.each {
		until[c] = c.rounds.Load() + 2
	}
	all.Eventually("the clients write", func() error {
		for c, rounds := range until {
			if c.rounds.Load() < rounds {
				return errors.New("not that of " + c.node)
			}
		}
		return nil
	})
}

const writableSQL = `SELECT c.oid::regclass::text, attname FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum = 1
WHERE c.oid >= 16384 AND relkind IN ('r', 'p') AND NOT relispartition AND attname ^@ 'written'`

// round writes one row of each table. The server may refuse it: the table has just been altered, or no partition takes the row.
func (c *client) round(ctx context.Context) error {
	defer c.rounds.Add(1)
	rows, _ := c.conn.Query(ctx, writableSQL) // the error is that of the rows
	tables, err := pgx.CollectRows(rows, pgx.RowToStructByPos[struct{ Name, Column string }])
	for _, t := range tables {
		if err := c.write(ctx, t.Name, t.Column); err != nil && !errors.Is(err, pgx.ErrNoRows) && !errors.As(err, new(*pgconn.PgError)) {
			return err
		}
	}
	return err
}

func (c *client) write(ctx context.Context, table, column string) error {
	id, value := c.first+3*c.r.IntN(4+c.r.IntN(2)*20), 1+c.r.IntN(1_000_000)
	sql := fmt.Sprintf("INSERT INTO %s (id, %s) VALUES (%d, %d) ON CONFLICT (id) DO UPDATE SET %[2]s = %[4]d", table, column, id, value)
	if c.r.IntN(4) == 0 {
		sql, value = fmt.Sprintf("DELETE FROM %s WHERE id = %d", table, id), 0
	}
	var oid uint32
	if err := c.conn.QueryRow(ctx, sql+" RETURNING tableoid", pgx.QueryExecModeSimpleProtocol).Scan(&oid); err != nil {
		return err
	}
	if c.committed[oid] == nil {
		c.committed[oid] = map[int]int{}
	}
	c.committed[oid][id] = value
	if value == 0 {
		delete(c.committed[oid], id)
	}
	return nil
}

// check compares a table on each node with what the clients have committed. They have stopped.
func (all *clients) check(table string) {
	all.Helper()
	want := map[int]int{}
	for _, c := range all.each {
		maps.Copy(want, c.committed[pgtest.Value[uint32](all.Lab.Lab, c.node, "SELECT $1::text::regclass::oid", table)])
	}
	for _, c := range all.each {
		got := pgtest.Value[map[int]int](all.Lab.Lab, c.node, "SELECT coalesce(jsonb_object_agg(k, v), '{}') FROM "+table+" t(v, k)")
		if diff := gocmp.Diff(want, got); diff != "" {
			all.Errorf("rows of %s (-committed +%s):\n%s", table, c.node, diff)
		}
	}
}
