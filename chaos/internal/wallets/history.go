package wallets

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
)

// History is what the clients were told, and what became of it.
type History struct {
	Transactions []Transaction `json:"transactions"`
	// Arrived has the transactions of lost nodes that a client has seen on a survivor.
	Arrived map[int]bool `json:"arrived"`
	// Torn counts, by node, the snapshots in which the wallets had other amounts than the ledger.
	Torn map[string]int `json:"torn"`
	// Ends has the state of each survivor.
	Ends map[string]State `json:"ends"`
}

// Transaction is one as its client saw it.
type Transaction struct {
	// ID is the key of its row in the ledger.
	ID    int           `json:"id"`
	Node  string        `json:"node"`
	Began time.Duration `json:"began"`
	// Amounts is what it adds to each wallet, Release the name of its migration.
	Amounts map[int]int     `json:"amounts,omitempty"`
	Release string          `json:"release,omitempty"`
	Outcome history.Outcome `json:"outcome"`
	Error   string          `json:"error,omitempty"`
}

// weight is what the transaction adds to the sum of each wallet's id times its balance, which a transfer changes too.
func (t Transaction) weight() (sum int) {
	for id, amount := range t.Amounts {
		sum += id * amount
	}
	return sum
}

// State is what a node has.
type State struct {
	Balances map[int]int  `json:"balances"`
	Ledger   map[int]bool `json:"ledger"`
	// Releases says of each migration that has left a trace whether it is complete.
	Releases map[string]bool `json:"releases"`
}

// Read returns the history with what each survivor has now. The clients must have stopped.
func (a *App) Read(ctx context.Context) (History, error) {
	h := a.history
	h.Ends = map[string]State{}
	for _, n := range a.opts.Nodes {
		if slices.Contains(a.opts.Lost, n.Name) {
			continue
		}
		s := State{Releases: map[string]bool{}}
		if err := session.Do(ctx, n.On, func(conn *pgx.Conn) error { return s.read(ctx, conn) }); err != nil {
			return a.history, fmt.Errorf("read the wallets on %s: %w", n.Name, err)
		}
		h.Ends[n.Name] = s
	}
	return h, nil
}

func (s *State) read(ctx context.Context, conn *pgx.Conn) error {
	for _, r := range releases() {
		var begun, complete bool
		if err := conn.QueryRow(ctx, r.begun).Scan(&begun); err != nil {
			return err
		}
		if !begun {
			continue
		}
		if err := conn.QueryRow(ctx, r.complete).Scan(&complete); err != nil {
			return err
		}
		s.Releases[r.name] = complete
	}
	return conn.QueryRow(ctx, `select (select json_object_agg(id, balance) from wallets.wallet),
		(select json_object_agg(id, true) from wallets.ledger)`).Scan(&s.Balances, &s.Ledger)
}
