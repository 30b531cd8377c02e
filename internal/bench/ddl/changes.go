package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"healer/internal/bench/figures"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const (
	// The client of each node has a row of item, and the migration has row 0.
	beatsSQL = "alter table item add at timestamptz; insert into item (id) select generate_series(0, 3)"
	// beatSQL returns the age of the oldest row of a client, and the number of the last change that has arrived. All servers have one clock.
	beatSQL = `with beat as (update item set at = clock_timestamp() where id = $1)
		select coalesce(clock_timestamp() - min(at), '0'), coalesce(max(pad)::int, 0) from item`

	beatEvery = 10 * time.Millisecond
	// watchFor is how long the clients go on after a change has arrived, because the agents look at it only then.
	watchFor = 5 * time.Second
	// warmFor is how long they run before it, until every row is fresh.
	warmFor = time.Second
)

// kind is a transaction that makes a change with the number %[1]d, and writes a row that needs it.
type kind struct{ name, sql, rows string }

func kinds() []kind {
	return []kind{
		{"column", "alter table item add c%[1]d int; update item set c%[1]d = 1, pad = %[1]d where id = 0", "select count(c%d) from item"},
		{
			"table", "create table new%[1]d (id serial primary key); insert into new%[1]d default values; update item set pad = %[1]d where id = 0",
			"select count(*) from new%d",
		},
	}
}

func timeChanges(ctx context.Context, mesh *localpg.Mesh, tables, runs int) (all []figures.Change, _ error) {
	number := 0
	for _, k := range kinds() {
		c := figures.Change{Tables: tables, Kind: k.name}
		for range runs {
			number++
			if err := once(ctx, &c, mesh, k, number); err != nil {
				return nil, fmt.Errorf("new %s: %w", k.name, err)
			}
		}
		all = append(all, c)
	}
	return all, nil
}

// once makes a change while the clients run.
func once(ctx context.Context, c *figures.Change, mesh *localpg.Mesh, k kind, number int) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	author, err := mesh.Nodes()[number%nodes].Connect(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(author.PgConn())
	sent := time.Now().Add(warmFor)
	arrived, still := make([]float64, nodes), make([]float64, nodes)
	group, running := errgroup.WithContext(ctx)
	for i, s := range mesh.Nodes() {
		group.Go(func() (err error) {
			arrived[i], still[i], err = client{server: s, row: i + 1}.watch(running, number, sent)
			return err
		})
	}
	group.Go(func() error {
		if err := postgres.Pause(running, time.Until(sent)); err != nil {
			return err
		}
		_, err := author.Exec(running, fmt.Sprintf(k.sql, number))
		c.Committed = append(c.Committed, milliseconds(time.Since(sent)))
		return err
	})
	if err := group.Wait(); err != nil {
		return err
	}
	c.Arrived, c.Still = append(c.Arrived, slices.Max(arrived)), append(c.Still, slices.Max(still))
	return k.check(ctx, mesh, number)
}

// check makes sure that the row which needs the change has arrived with it.
func (k kind) check(ctx context.Context, mesh *localpg.Mesh, number int) error {
	for _, s := range mesh.Nodes() {
		n, err := localpg.Value[int](ctx, s, fmt.Sprintf(k.rows, number), pgx.QueryExecModeSimpleProtocol)
		if err != nil {
			return err
		}
		if n != 1 {
			return fmt.Errorf("%s has %d rows of it, not 1", s.Name(), n)
		}
	}
	return nil
}

// client updates one row on a server.
type client struct {
	server *localpg.Server
	row    int
}

// watch returns how long after it was sent a change has arrived, and the greatest age of a row from its sending on.
func (c client) watch(ctx context.Context, number int, sent time.Time) (arrived, still float64, _ error) {
	conn, err := c.server.Connect(ctx)
	if err != nil {
		return 0, 0, err
	}
	defer postgres.Hangup(conn.PgConn())
	for end := sent.Add(limit); time.Now().Before(end); {
		var age time.Duration
		var last int
		if err := conn.QueryRow(ctx, beatSQL, c.row).Scan(&age, &last); err != nil {
			return 0, 0, err
		}
		if since := time.Since(sent); since > 0 {
			still = max(still, milliseconds(age))
			if last == number && arrived == 0 {
				arrived, end = milliseconds(since), time.Now().Add(watchFor)
			}
		}
		if err := postgres.Pause(ctx, beatEvery); err != nil {
			return 0, 0, err
		}
	}
	return arrived, still, nil
}
