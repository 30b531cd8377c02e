package wallets

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/chaos/workload"
)

// Options say where the application runs.
type Options struct {
	Nodes []workload.Node
	// Lost are the nodes that will stay lost.
	Lost []string
	Seed uint64
	// Start is the time from which the history counts.
	Start time.Time
}

// App is the application.
type App struct {
	opts             Options
	stop             func()
	lastID, released atomic.Int32

	mu      sync.Mutex
	history History
}

// Start starts two clients on each node, which must have the rows of Stock. They write until Stop is called.
func Start(ctx context.Context, o Options) *App {
	a := &App{opts: o, history: History{Arrived: map[int]bool{}, Torn: map[string]int{}}}
	a.lastID.Store(stocked) // a new wallet gets the id of its transaction
	var clients []func(context.Context)
	for i, n := range slices.Repeat(o.Nodes, 2) {
		c := &client{app: a, node: n, dice: rand.New(rand.NewPCG(o.Seed, uint64(i)))}
		clients = append(clients, c.run)
	}
	a.stop = session.Start(ctx, clients)
	return a
}

// Stop ends the clients. It may be called again.
func (a *App) Stop() { a.stop() }

// Release runs the next migration on a node, and returns its name.
func (a *App) Release(ctx context.Context, node string) (string, error) {
	next := int(a.released.Add(1)) - 1
	if next >= len(releases()) {
		return "", errors.New("the application has no further release")
	}
	i := slices.IndexFunc(a.opts.Nodes, func(n workload.Node) bool { return n.Name == node })
	r := releases()[next]
	return r.name, session.Do(ctx, a.opts.Nodes[i].On, func(conn *pgx.Conn) error {
		t := a.newTransaction(node)
		t.Release = r.name
		return a.transact(ctx, conn, t, r.statements)
	})
}

func (a *App) newTransaction(node string) Transaction {
	return Transaction{ID: int(a.lastID.Add(1)), Node: node, Began: time.Since(a.opts.Start)}
}

// transact commits the statements with a row of the ledger, and records the outcome. After an error the caller must
// close the session.
func (a *App) transact(ctx context.Context, conn *pgx.Conn, t Transaction, statements []string) (err error) {
	entry := fmt.Sprintf(`insert into wallets.ledger values (%d, '%s', %d)`, t.ID, t.Node, t.weight())
	t.Outcome, err = commit(ctx, conn, slices.Concat([]string{`begin`}, statements, []string{entry}))
	if err != nil {
		t.Error = err.Error()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.history.Transactions = append(a.history.Transactions, t)
	return err
}

func commit(ctx context.Context, conn *pgx.Conn, statements []string) (history.Outcome, error) {
	for _, sql := range statements {
		tag, err := conn.Exec(ctx, sql)
		if err != nil {
			return history.Failed, err
		}
		if tag.Update() && tag.RowsAffected() == 0 {
			return history.Failed, fmt.Errorf("no row was found: %s", sql)
		}
	}
	if _, err := conn.Exec(ctx, `commit`); err != nil {
		return history.Unknown, err
	}
	return history.Committed, nil
}

// tear records that a client has seen a ledger that does not fit the wallets.
func (a *App) tear(node string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.history.Torn[node]++
}

// witness records that a node has these transactions of the nodes that will stay lost.
func (a *App) witness(node string, ids []int) {
	if slices.Contains(a.opts.Lost, node) {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range ids {
		a.history.Arrived[id] = true
	}
}
