package roaming

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/chaos/workload"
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
	Nodes  []workload.Node
	Agents Agents
	// Quorum: the cluster has `commit: quorum`, so tenants leave a failed node without looking for their last write.
	Quorum bool
	Seed   uint64
	// Start is the time from which the history counts.
	Start time.Time
}

func (o Options) names() (all []string) {
	for _, n := range o.Nodes {
		all = append(all, n.Name)
	}
	return all
}

func (o Options) on(node string) workload.Connector { return o.Nodes[slices.Index(o.names(), node)].On }

// App is the application.
type App struct {
	nodes   []workload.Node
	clients []*client
	tool    *tool
	stop    func()
}

// Start starts the clients on the empty tables of Schema. They write until Stop is called.
func Start(ctx context.Context, o Options) *App {
	a := &App{nodes: o.Nodes}
	var runs []func(context.Context)
	for _, home := range o.names() {
		for _, table := range []string{counter, counter, item, keyless, account, account} {
			id := len(a.clients)
			c := &client{
				opts: o, id: id, table: table, home: home, trail: trail{{Node: home}},
				dice: rand.New(rand.NewPCG(o.Seed, uint64(id))), sessions: map[string]*session.Kept{},
			}
			a.clients = append(a.clients, c)
			runs = append(runs, c.run)
		}
	}
	a.tool = &tool{opts: o, id: len(a.clients), queue: make(chan string, len(changes()))}
	a.stop = session.Start(ctx, append(runs, a.tool.run))
	return a
}

// Ease lets the clients go on at a quarter of their pace.
func (a *App) Ease() {
	for _, c := range a.clients {
		c.eased.Store(true)
	}
}

// Stop ends the clients. It may be called again.
func (a *App) Stop() { a.stop() }

// History returns the writes so far, without the nodes' ends.
func (a *App) History() History {
	h := History{}
	for _, c := range a.clients {
		writes, _ := c.progress()
		h[c.String()] = Story{Client: c.id, Table: c.table, Writes: writes, Ends: map[string]State{}}
	}
	return h
}

// WroteSince returns nil if each client has begun a write after that time that was acknowledged, each tenant at home.
func (a *App) WroteSince(since time.Duration) error {
	for _, c := range a.clients {
		writes, trouble := c.progress()
		wrote := slices.ContainsFunc(writes, func(w Write) bool {
			away := c.table == account && w.Node != c.home
			return !away && w.Began > since && w.Outcome == history.Committed
		})
		if !wrote {
			return errors.Join(fmt.Errorf("%s has not written again, or has not come home", c), trouble)
		}
	}
	return nil
}

func (c *client) progress() (writes []Write, trouble error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.writes, c.trouble
}

// Read returns the history with what each node has now. The clients must have stopped.
func (a *App) Read(ctx context.Context) (History, error) {
	h := a.History()
	for _, n := range a.nodes {
		err := session.Do(ctx, n.On, func(conn *pgx.Conn) error { return a.readNode(ctx, conn, n.Name, h) })
		if err != nil {
			return h, fmt.Errorf("read the clients' rows on %s: %w", n.Name, err)
		}
	}
	return h, nil
}

func (a *App) readNode(ctx context.Context, conn *pgx.Conn, node string, h History) error {
	for _, c := range a.clients {
		s, err := c.read(ctx, conn, 0)
		if err != nil {
			return err
		}
		h[c.String()].Ends[node] = s
	}
	return nil
}
