package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

const (
	// changeLimit bounds the wait for one change.
	changeLimit = 5 * time.Minute
	// betweenChanges lets the last steps of a plan end, and the agents come to rest.
	betweenChanges = 15 * time.Second
)

// timeChanges makes additive changes on the nodes in turn, and prints how long it takes until all have each, with a row that needs it,
// and how much processor time goes into that.
func timeChanges(ctx context.Context, c *localcluster.Cluster, changes int, out io.Writer) error {
	mesh := c.Mesh
	kinds := []struct{ name, sql, arrived string }{
		{"column", "alter table item add c%[1]d int; insert into item (id, c%[1]d) values (%[1]d, 1)", "select count(c%d) = 1 from item"},
		{"table", "create table new%[1]d (id serial primary key); insert into new%[1]d default values", "select count(*) = 1 from new%d"},
		{"index", "create index i%d on item (pad)", "select indisvalid from pg_index where indexrelid = 'i%d'::regclass"},
	}
	for i := range changes {
		kind, author := kinds[i%len(kinds)], mesh.Nodes()[(i+i/len(kinds))%len(mesh.Nodes())]
		before, err := read(ctx, mesh, c.Agents())
		if err != nil {
			return err
		}
		if _, err := author.Exec(ctx, fmt.Sprintf(kind.sql, i)); err != nil {
			return err
		}
		began := time.Now()
		for _, s := range mesh.Nodes() {
			if err := await(ctx, s, fmt.Sprintf(kind.arrived, i)); err != nil {
				return fmt.Errorf("new %s: %w", kind.name, err)
			}
		}
		took := time.Since(began)
		after, err := read(ctx, mesh, c.Agents())
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "a new %s of %s is on all nodes after %.1f s; processor time of all agents %.1f s, of all servers %.1f s\n",
			kind.name, author.Name(), took.Seconds(), after.agents-before.agents, after.servers-before.servers)
		if err := postgres.Pause(ctx, betweenChanges); err != nil {
			return err
		}
	}
	return nil
}

// await waits until a query returns true. It asks in one session: a new one for each question would take the
// processors from what is measured.
func await(ctx context.Context, s *localpg.Server, sql string) error {
	conn, err := s.Connect(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }()
	return localcluster.AwaitWithin(ctx, changeLimit, func(ctx context.Context) error {
		var has bool
		if err := conn.QueryRow(ctx, sql, pgx.QueryExecModeSimpleProtocol).Scan(&has); err != nil || has {
			return err
		}
		return fmt.Errorf("%s lacks it", s.Name())
	})
}
