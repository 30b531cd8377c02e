package oneserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
	"healer/chaos/workload"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

const (
	clients = 5
	pace    = 25 * time.Millisecond
	// directClients are those that Options.Hosts adds.
	directClients = 2
	// opLimit limits one transaction, so that a client notices a server that hangs.
	opLimit = 5 * time.Second
	// surveyLimit is how long a server may take to show its ledger, before it does not count as a survivor.
	surveyLimit = 3 * time.Second
)

// Options say where the application runs.
type Options struct {
	// Port leads to the primary.
	Port workload.Connector
	// Hosts, if set, leads further clients to any server that is not read-only. It needs OneWriter and Quorum.
	Hosts workload.Connector
	// Run leads to each server, for the judge. Clients sets its Start.
	ledger.Run
	// OneWriter: the cluster has `writers: primary`, so the sequences are left as they are.
	OneWriter bool
	// Quorum: it has `commit: quorum`.
	Quorum bool
	// Savepoints lets the clients roll back to savepoints, and adds one that does so with large imports.
	Savepoints bool
}

// App is the application.
type App struct {
	opts Options
	// nodes has the node of each server's port.
	nodes map[int]string
	// moving is held while a move is recorded, and holds new sessions back.
	moving sync.Mutex

	// first is the primary before any move.
	first        string
	transactions session.Log[Transaction]
	moves        session.Log[Move]
	troubles     session.Log[trouble]
}

// trouble is an error of a client.
type trouble struct {
	err error
	at  time.Duration
}

// Prepare fills the tables. All nodes must have received that before the clients start.
func Prepare(ctx context.Context, o Options) (*App, error) {
	a := &App{opts: o, nodes: map[int]string{}}
	for i, n := range o.Nodes {
		port, err := localpg.Value[int](ctx, n.On, `select inet_server_port()`)
		if err == nil && !o.OneWriter {
			err = session.Exec(ctx, n.On, session.OwnSeries("one.parent", i, len(o.Nodes)))
		}
		if err != nil {
			return nil, fmt.Errorf("prepare %s: %w", n.Name, err)
		}
		a.nodes[port] = n.Name
	}
	// HAProxy takes no session before it has checked the servers.
	err := localcluster.Await(ctx, func(ctx context.Context) error {
		return session.Do(ctx, o.Port, func(conn *pgx.Conn) (err error) {
			a.first, err = a.nodeOf(ctx, conn)
			if err == nil {
				_, err = conn.Exec(ctx, stock())
			}
			return err
		})
	})
	if err != nil {
		return nil, fmt.Errorf("fill the tables through the port of the primary: %w", err)
	}
	return a, nil
}

// Clients returns the clients, whose history counts from start.
func (a *App) Clients(start time.Time) (runs []func(context.Context)) {
	a.opts.Start = start
	count := clients
	if a.opts.Hosts != nil {
		count += directClients
	}
	for i := range count {
		c := &client{app: a, number: i, direct: i >= clients, dice: a.opts.Dice(i)}
		runs = append(runs, c.run)
	}
	if a.opts.Savepoints {
		c := &client{app: a, number: count, imports: true, dice: a.opts.Dice(count)}
		runs = append(runs, c.run)
	}
	return runs
}

// Primary returns the node that has taken the latest session.
func (a *App) Primary() string { return cmp.Or(a.moves.Last().To, a.first) }

// WroteSince returns nil if a write that began after that time was acknowledged, on each way to the primary.
func (a *App) WroteSince(since time.Duration) error {
	wrote := func(direct bool) bool {
		return slices.ContainsFunc(a.transactions.All(), func(t Transaction) bool {
			return t.Direct == direct && t.Began > since && t.acknowledged()
		})
	}
	switch {
	case !wrote(false):
		return errors.Join(errors.New("no client can write through HAProxy"), a.troubles.Last().err)
	case a.opts.Hosts != nil && !wrote(true):
		return errors.Join(errors.New("no client that lists all hosts can write"), a.troubles.Last().err)
	}
	return nil
}

// nodeOf returns the node that serves a session. Like target_session_attrs=read-write, it rejects one that only reads.
func (a *App) nodeOf(ctx context.Context, conn *pgx.Conn) (string, error) {
	var (
		port     int
		readOnly bool
	)
	err := conn.QueryRow(ctx, `select inet_server_port(), current_setting('transaction_read_only')::bool`).Scan(&port, &readOnly)
	if err == nil && readOnly {
		err = fmt.Errorf("%s is read-only", a.nodes[port])
	}
	return a.nodes[port], err
}

// admit returns the node of a new session. If that is a new primary, it first records what the survivors have.
func (a *App) admit(ctx context.Context, conn *pgx.Conn) (string, error) {
	a.moving.Lock()
	defer a.moving.Unlock()
	node, err := a.nodeOf(ctx, conn)
	if err != nil || node == a.Primary() {
		return node, err
	}
	m := Move{From: a.Primary(), To: node, At: a.opts.Since(), Had: map[string]map[string]bool{}}
	for _, n := range a.opts.Nodes {
		// With Hosts no acknowledged commit has an allowance, and waiting for a stalled survivor would count as an outage.
		if n.Name == m.From || n.Name == m.To || a.opts.Hosts != nil {
			continue
		}
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), surveyLimit)
		// A node that fails to answer is no survivor.
		_ = session.Do(limited, n.On, func(conn *pgx.Conn) error { return m.read(limited, n.Name, conn) })
		cancel()
	}
	// The new primary comes last, so that it is not blamed for what was on its way to all.
	if err := m.read(ctx, node, conn); err != nil {
		return "", err
	}
	a.moves.Add(m)
	return node, nil
}

func (m Move) read(ctx context.Context, node string, conn *pgx.Conn) error {
	var has map[string]bool
	if err := conn.QueryRow(ctx, `select json_object_agg(token, true) from one.ledger`).Scan(&has); err != nil {
		return err
	}
	m.Had[node] = has
	return nil
}
