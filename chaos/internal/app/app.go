package app

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
)

const (
	clientsPerNode = 2
	pace           = 40 * time.Millisecond
	// opLimit limits one transaction, so that a client notices a server that hangs.
	opLimit = 5 * time.Second
)

// Write is one row that a client has written, or may have.
type Write struct {
	ledger.Row
	// Attempt has the times of COMMIT alone.
	ledger.Attempt
}

// Record is what the clients and the releases were told.
type Record struct {
	Writes []Write `json:"writes"`
	// Released are the names of the releases that were acknowledged.
	Released []string `json:"released,omitempty"`
}

// App is the application.
type App struct {
	run ledger.Run
	// rivals makes each tag belong to the client that created it. Two tags with one slug then differ, and
	// only a person can choose between them.
	rivals bool
	// upcoming are all releases in their order, of which so many have begun.
	upcoming []release
	begun    atomic.Int32

	writes   session.Log[Write]
	released session.Log[string]
}

// New returns the application with its clients. The nodes must have the rows of Stock.
func New(ctx context.Context, r ledger.Run, rivals bool) (a *App, clients []func(context.Context), _ error) {
	a = &App{run: r, rivals: rivals, upcoming: releases()}
	r.Dice(0).Shuffle(len(a.upcoming), func(i, j int) { a.upcoming[i], a.upcoming[j] = a.upcoming[j], a.upcoming[i] })
	for i, n := range r.Nodes {
		if err := session.Exec(ctx, n.On, session.OwnSeries("app.tag", i, len(r.Nodes))); err != nil {
			return nil, nil, fmt.Errorf("the sequences of %s: %w", n.Name, err)
		}
		for j := range clientsPerNode {
			c := &client{app: a, node: n, number: j, dice: r.Dice(1 + len(clients))}
			clients = append(clients, c.run)
		}
	}
	return a, clients, nil
}

// Record returns all that the clients have done.
func (a *App) Record() Record { return Record{Writes: a.writes.All(), Released: a.released.All()} }

// Release migrates one node to the next release, and says what that has changed.
func (a *App) Release(ctx context.Context, node string) (string, error) {
	next := int(a.begun.Add(1)) - 1
	if next >= len(a.upcoming) {
		return "", errors.New("there is no further release")
	}
	r := a.upcoming[next]
	ctx, cancel := context.WithTimeout(ctx, opLimit)
	defer cancel()
	err := session.Do(ctx, a.run.On(node), func(conn *pgx.Conn) error {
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
