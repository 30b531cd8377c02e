package app

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/chaos/workload"
)

const (
	clientsPerNode = 2
	pace           = 40 * time.Millisecond
	// opLimit limits one transaction, so that a client notices a server that hangs.
	opLimit = 5 * time.Second
)

// Options say where the application runs.
type Options struct {
	Nodes []workload.Node
	Seed  uint64
	// Start is the time from which the record counts.
	Start time.Time
	// Rivals makes each tag belong to the client that created it. Two tags with one slug then differ, and
	// only a person can choose between them.
	Rivals bool
}

// Write is one row that a client has written, or may have.
type Write struct {
	Table   string          `json:"table"`
	Key     string          `json:"key"`
	Value   string          `json:"value"`
	Node    string          `json:"node"`
	Outcome history.Outcome `json:"outcome"`
	// The transaction committed between Began and Ended.
	Began time.Duration `json:"began"`
	Ended time.Duration `json:"ended"`
}

// Record is what the clients and the releases were told.
type Record struct {
	Writes []Write `json:"writes"`
	// Released are the names of the releases that were acknowledged.
	Released []string `json:"released,omitempty"`
}

// App is the running application.
type App struct {
	opts Options
	stop func()
	// upcoming are all releases in their order, of which so many have begun.
	upcoming []release
	begun    atomic.Int32

	writes   session.Log[Write]
	released session.Log[string]
}

// Start starts the clients, until Stop is called.
func Start(ctx context.Context, o Options) (*App, error) {
	a := &App{opts: o, upcoming: releases()}
	rand.New(rand.NewPCG(o.Seed, 0)).Shuffle(len(a.upcoming), func(i, j int) { a.upcoming[i], a.upcoming[j] = a.upcoming[j], a.upcoming[i] })
	for i, n := range o.Nodes {
		if err := session.Exec(ctx, n.On, session.OwnSeries("app.tag", i, len(o.Nodes))); err != nil {
			return nil, fmt.Errorf("the sequences of %s: %w", n.Name, err)
		}
	}
	var clients []func(context.Context)
	for i, n := range o.Nodes {
		for j := range clientsPerNode {
			c := &client{app: a, node: n, number: j, dice: rand.New(rand.NewPCG(o.Seed, uint64(1+i*clientsPerNode+j)))}
			clients = append(clients, c.run)
		}
	}
	a.stop = session.Start(ctx, clients)
	return a, nil
}

// Stop ends the clients, and returns all that they did. It may be called again.
func (a *App) Stop() Record {
	a.stop()
	return Record{Writes: a.writes.All(), Released: a.released.All()}
}

// Release migrates one node to the next release, and says what that has changed.
func (a *App) Release(ctx context.Context, node string) (string, error) {
	next := int(a.begun.Add(1)) - 1
	if next >= len(a.upcoming) {
		return "", errors.New("there is no further release")
	}
	r := a.upcoming[next]
	ctx, cancel := context.WithTimeout(ctx, opLimit)
	defer cancel()
	n := a.opts.Nodes[slices.IndexFunc(a.opts.Nodes, func(n workload.Node) bool { return n.Name == node })]
	err := session.Do(ctx, n.On, func(conn *pgx.Conn) error {
		var table string
		if err := conn.QueryRow(ctx, articleName).Scan(&table); err != nil {
			return err
		}
		return session.ExecIn(ctx, conn, r.on(table))
	})
	if err != nil {
		return "", err
	}
	a.released.Add(r.name)
	return r.name, nil
}
