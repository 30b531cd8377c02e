package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

// rowsEach is how many rows of a table the client of each node has.
const rowsEach = 100

// productsSQL makes a table. Clients only count sales, so a price must follow from the migration alone.
const productsSQL = `create table %s (id int primary key, sold int not null default 0, price int not null default 5);
	insert into %[1]s select generate_series(0, %d)`

const sellSQL = `update %s set sold = sold + 1 where id = $1
	returning (select (min(price) <> max(price))::int from %[1]s)`

// migration changes the table %s, and leaves that price.
type migration struct {
	name, sql string
	price     int
}

func migrations() []migration {
	return []migration{
		{"a nullable column", "alter table %s add note text", 5},
		{"a conversion", "alter table %s alter price type bigint using price * 100", 500},
	}
}

// measure times migrations beside writers on all nodes. Replication and the agents' sessions are delayed.
func measure(ctx context.Context, o options) (_ figures.Locks, err error) {
	servers := bench.WithTables(nodes, 0, o.tables)
	servers.Links = true
	for i := range 2 * len(migrations()) * o.runs {
		servers.Load = append(servers.Load, fmt.Sprintf(productsSQL, products(i), nodes*rowsEach-1))
	}
	far := bench.Regions{}
	defer far.Close()
	agents := bench.Agents(o.program)
	agents.View = far.View
	c, err := localcluster.Start(ctx, servers, agents)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := far.Spread(c.Mesh, o.rtt); err != nil {
		return nil, err
	}
	if err := bench.StartAgents(ctx, c); err != nil {
		return nil, err
	}
	all := make(figures.Locks, len(migrations()))
	for i, m := range migrations() {
		all[i].Kind = m.name
		for run := range o.runs {
			if err := m.measure(ctx, &all[i], c.Mesh, i*o.runs+run); err != nil {
				return nil, fmt.Errorf("%s: %w", m.name, err)
			}
		}
	}
	return all, nil
}

func products(number int) string { return fmt.Sprintf("product%d", number) }

// measure adds a run, on two tables that no other run uses.
func (m migration) measure(ctx context.Context, l *figures.Lock, mesh *localpg.Mesh, run int) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	table, other := products(2*run), products(2*run+1)
	group, running := errgroup.WithContext(ctx)
	stop := make(chan struct{})
	var sellers []*seller
	for i, server := range mesh.Nodes() {
		for _, s := range []*seller{{table: table, price: m.price}, {table: other, price: 5}} {
			s.first = i * rowsEach
			sellers = append(sellers, s)
			group.Go(func() error { return s.sell(running, server, stop) })
		}
	}
	group.Go(func() error {
		defer close(stop)
		if err := postgres.Pause(running, warmFor); err != nil {
			return err
		}
		sent := time.Now()
		if err := mesh.Exec(running, mesh.Names()[run%nodes], fmt.Sprintf(m.sql, table)); err != nil {
			return err
		}
		l.Committed = append(l.Committed, bench.Milliseconds(time.Since(sent)))
		return postgres.Pause(running, watchFor)
	})
	if err := errors.Join(group.Wait(), mesh.WaitCaughtUp(ctx)); err != nil {
		return err
	}
	longest := map[string]float64{}
	for _, s := range sellers {
		wrong, err := s.wrong(ctx, mesh)
		if err != nil {
			return err
		}
		longest[s.table] = max(longest[s.table], bench.Milliseconds(s.longest))
		l.Writes += s.writes
		l.Failed += s.failed
		l.Wrong += wrong + s.mixed
	}
	l.Pause = append(l.Pause, longest[table])
	l.Other = append(l.Other, longest[other])
	return nil
}

// seller is a client that updates its own rows of a table in turn.
type seller struct {
	table        string
	first, price int

	sold           [rowsEach]int
	writes, failed int
	longest        time.Duration
	// mixed counts the writes that saw two different prices.
	mixed int
}

func (s *seller) sell(ctx context.Context, server *localpg.Server, stop <-chan struct{}) error {
	conn, err := server.Connect(ctx)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn.PgConn())
	for last := time.Now(); ; s.writes++ {
		select {
		case <-stop:
			return nil
		case <-time.After(writeEvery):
		}
		row := s.writes % rowsEach
		var mixed int
		err := conn.QueryRow(ctx, fmt.Sprintf(sellSQL, s.table), s.first+row).Scan(&mixed)
		s.longest = max(s.longest, time.Since(last))
		if err != nil {
			s.failed++
			continue
		}
		s.sold[row]++
		s.mixed += mixed
		last = time.Now()
	}
}

// wrong counts the copies of its rows that are not as on one server.
func (s *seller) wrong(ctx context.Context, mesh *localpg.Mesh) (count int, _ error) {
	sql := "select count(*) from " + s.table + " where sold = ($1::int[])[id - $2 + 1] and price = $3"
	for _, server := range mesh.Nodes() {
		right, err := localpg.Value[int](ctx, server, sql, s.sold[:], s.first, s.price)
		if err != nil {
			return 0, err
		}
		count += rowsEach - right
	}
	return count, nil
}
