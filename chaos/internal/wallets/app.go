package wallets

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
	"healer/chaos/internal/session"
)

// App is the application.
type App struct {
	run ledger.Run
	// lost are the nodes that will stay lost.
	lost             []string
	lastID, released atomic.Int32

	mu      sync.Mutex
	history History
}

// New returns the application with two clients for each node. The nodes must have the rows of Stock.
func New(r ledger.Run, lost []string) (a *App, clients []func(context.Context)) {
	a = &App{run: r, lost: lost, history: History{
		Arrived: map[string]bool{}, Torn: map[string]int{}, TornAt: map[string][]time.Time{},
	}}
	a.lastID.Store(stocked) // a new wallet gets the id of its transaction
	for i, n := range slices.Repeat(r.Nodes, 2) {
		c := &client{app: a, node: n, dice: r.Dice(i)}
		clients = append(clients, c.run)
	}
	return a, clients
}

// Release runs the next migration on a node, and returns its name.
func (a *App) Release(ctx context.Context, node string) (string, error) {
	next := int(a.released.Add(1)) - 1
	if next >= len(releases()) {
		return "", errors.New("the application has no further release")
	}
	r := releases()[next]
	t, _ := a.begin(node)
	t.Put(migrations, r.name, "true")
	return r.name, session.Do(ctx, a.run.On(node), func(conn *pgx.Conn) error {
		return a.transact(ctx, conn, t, 0, r.statements)
	})
}

func (a *App) begin(node string) (t ledger.Transaction, id int) {
	id = int(a.lastID.Add(1))
	t.Token, t.Node, t.Adds = strconv.Itoa(id), node, map[string]int64{}
	t.Put(ledger.Entries, t.Token, node)
	return t, id
}

// transact commits the statements with a row of the ledger, and records the outcome. The weight is what they add to the
// sum of each wallet's id times its balance, which a transfer changes too. After an error the caller must close the session.
func (a *App) transact(ctx context.Context, conn *pgx.Conn, t ledger.Transaction, weight int, statements []string) error {
	entry := fmt.Sprintf(`insert into wallets.ledger values (%s, '%s', %d)`, t.Token, t.Node, weight)
	err := a.run.Make(&t.Attempt, func() (history.Outcome, error) {
		for _, sql := range slices.Concat([]string{`begin`}, statements, []string{entry}) {
			tag, err := conn.Exec(ctx, sql)
			if err != nil {
				return history.Failed, err
			}
			if tag.Update() && tag.RowsAffected() == 0 {
				return history.Failed, fmt.Errorf("no row was found: %s", sql)
			}
		}
		return session.Commit(ctx, conn)
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	a.history.Transactions = append(a.history.Transactions, t)
	return err
}

// witness records whether the ledger of a node did fit its wallets, and that it had these transactions of the lost nodes.
func (a *App) witness(node string, began time.Time, whole bool, tokens []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !whole {
		a.history.Torn[node]++
		a.history.TornAt[node] = append(a.history.TornAt[node], began)
	}
	if slices.Contains(a.lost, node) {
		return
	}
	for _, token := range tokens {
		a.history.Arrived[token] = true
	}
}

// Read returns the history with what the survivors have now. The clients must have stopped.
func (a *App) Read(ctx context.Context, survivors []string) (h History, err error) {
	h = a.history
	h.Ends, err = ledger.Read(ctx, a.run, survivors, read)
	return h, err
}

func read(ctx context.Context, conn *pgx.Conn) (ledger.Tables, error) {
	sql := `select 'ledger', id::text, node from wallets.ledger
		union all select 'account', id::text, balance::text from wallets.wallet`
	for _, r := range releases() {
		var begun bool
		if err := conn.QueryRow(ctx, r.begun).Scan(&begun); err != nil {
			return nil, err
		}
		if begun {
			sql += fmt.Sprintf(` union all select '%s', '%s', (%s)::text`, migrations, r.name, r.complete)
		}
	}
	has := ledger.Tables{}
	return has, has.Select(ctx, conn, sql)
}
