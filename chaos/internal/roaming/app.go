package roaming

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
)

// Agents asks the agent of a node. One that does not answer says no, and knows of no failure.
type Agents interface {
	// Writable reports whether it answers /writable with 200.
	Writable(ctx context.Context, node string) bool
	// Failed returns the nodes that it knows to have failed.
	Failed(ctx context.Context, node string) []string
}

// Options say where the application runs.
type Options struct {
	ledger.Run
	Agents Agents
	// Quorum: the cluster has `commit: quorum`, so tenants leave a failed node without looking for their last write.
	Quorum bool
}

// App is the application.
type App struct {
	opts    Options
	clients []*client
	tool    *tool
	eased   atomic.Bool
}

// New returns the application with its clients and its migration tool, for the empty tables of Schema.
func New(o Options) (a *App, runs []func(context.Context)) {
	a = &App{opts: o}
	for _, home := range o.Names() {
		for _, table := range []string{counter, counter, item, keyless, account, account} {
			id := len(a.clients)
			c := &client{
				opts: o, eased: &a.eased, id: id, table: table, home: home, trail: trail{writeOn(home)},
				dice: o.Dice(id), sessions: map[string]*session.Kept{},
			}
			a.clients = append(a.clients, c)
			runs = append(runs, c.run)
		}
	}
	a.tool = &tool{opts: o, id: len(a.clients), queue: make(chan string, len(changes()))}
	return a, append(runs, a.tool.run)
}

// Ease lets the clients go on at a quarter of their pace.
func (a *App) Ease() { a.eased.Store(true) }

// History returns the writes so far, without the nodes' ends.
func (a *App) History() History {
	h := History{}
	for _, c := range a.clients {
		h[c.String()] = Story{Client: c.id, Table: c.table, Writes: c.writes.All(), Ends: map[string]State{}}
	}
	return h
}

// WroteSince returns nil if each client has begun a write after that time that was acknowledged, each tenant at home.
func (a *App) WroteSince(since time.Duration) error {
	for _, c := range a.clients {
		wrote := slices.ContainsFunc(c.writes.All(), func(w Write) bool {
			away := c.table == account && w.Node != c.home
			return !away && w.Began > since && w.Committed()
		})
		if !wrote {
			return errors.Join(fmt.Errorf("%s has not written again, or has not come home", c), c.trouble.Last())
		}
	}
	return nil
}

// Read returns the history with what each node has now. The clients must have stopped.
func (a *App) Read(ctx context.Context) (History, error) {
	h := a.History()
	ends, err := ledger.Read(ctx, a.opts.Run, a.opts.Names(), a.readClients)
	for node, states := range ends {
		for i, c := range a.clients {
			h[c.String()].Ends[node] = states[i]
		}
	}
	return h, err
}

func (a *App) readClients(ctx context.Context, conn *pgx.Conn) (all []State, _ error) {
	for _, c := range a.clients {
		s, err := c.read(ctx, conn, 0)
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}
