package ledger

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
	"healer/chaos/workload"
)

// Run is where and when the clients of an application write.
type Run struct {
	Nodes []workload.Node
	Seed  uint64
	// Start is the time from which their history counts.
	Start time.Time
}

// Since returns the time on the clients' clock.
func (r Run) Since() time.Duration { return time.Since(r.Start) }

// Dice returns those of the client with that number.
func (r Run) Dice(client int) *rand.Rand { return rand.New(rand.NewPCG(r.Seed, uint64(client))) }

// Names returns those of the nodes.
func (r Run) Names() (all []string) {
	for _, n := range r.Nodes {
		all = append(all, n.Name)
	}
	return all
}

// On returns the way to a node.
func (r Run) On(node string) workload.Connector { return r.Nodes[slices.Index(r.Names(), node)].On }

// Read returns what read finds on each of these nodes, in a new session.
func Read[S any](ctx context.Context, r Run, nodes []string, read func(context.Context, *pgx.Conn) (S, error)) (map[string]S, error) {
	all := map[string]S{}
	for _, node := range nodes {
		err := session.Do(ctx, r.On(node), func(conn *pgx.Conn) (err error) {
			all[node], err = read(ctx, conn)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("the application's tables on %s: %w", node, err)
		}
	}
	return all, nil
}

// Attempt is what a client knows of a transaction.
type Attempt struct {
	// Node has served its session.
	Node    string          `json:"node"`
	Began   time.Duration   `json:"began"`
	Ended   time.Duration   `json:"ended"`
	Outcome history.Outcome `json:"outcome"`
	// Error is what the client was told instead of a commit.
	Error string `json:"error,omitempty"`
}

// Committed reports whether the client was told so.
func (a Attempt) Committed() bool { return a.Outcome == history.Committed }

// Make runs a transaction, and records in a when and how it has ended.
func (r Run) Make(a *Attempt, transact func() (history.Outcome, error)) (err error) {
	a.Began = r.Since()
	a.Outcome, err = transact()
	a.Ended = r.Since()
	if err != nil {
		a.Error = err.Error()
	}
	return err
}
