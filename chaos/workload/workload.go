package workload

import (
	"context"
	"fmt"
	"slices"
	"sort"

	"github.com/jackc/pgx/v5"

	"healer/chaos/history"
	"healer/chaos/internal/session"
)

// Workload is the running set of clients. A client whose server is down keeps trying to
// connect.
type Workload struct {
	opts    Options
	board   *board
	clients []*client
	stop    func()
	samples session.Log[history.Sample]
}

// Record is the result of a workload.
type Record struct {
	// Transactions are sorted by when they began.
	Transactions []history.Transaction
	// Samples are the readings of the servers, in the order of time.
	Samples []history.Sample
}

// Start starts the clients, until ctx ends or Stop is called. The tables must exist; see
// Setup. It fails if the options are wrong or a server does not support them.
func Start(ctx context.Context, o Options) (*Workload, error) {
	if err := o.complete(); err != nil {
		return nil, err
	}
	w := &Workload{opts: o, board: newBoard(o.names(), o.Rows)}
	var runs []func(context.Context)
	for i, n := range o.Nodes {
		if err := ready(ctx, n, o); err != nil {
			return nil, fmt.Errorf("workload: %w", err)
		}
		if o.Rates.Shop() {
			if err := session.Exec(ctx, n.On, ownSeries(i, len(o.Nodes))...); err != nil {
				return nil, fmt.Errorf("workload: the sequences of %s: %w", n.Name, err)
			}
		}
		for j := range o.Clients {
			c := newClient(n, i, j, &w.opts, w.board)
			w.clients = append(w.clients, c)
			runs = append(runs, c.run)
		}
		runs = append(runs, func(ctx context.Context) { w.sample(ctx, n) })
	}
	w.stop = session.Start(ctx, runs)
	return w, nil
}

// Stop ends the clients, waits for them, and finishes remaining two-phase transactions on
// the servers that answer, limited by ctx. It can be called again.
func (w *Workload) Stop(ctx context.Context) Record {
	w.stop()
	var r Record
	for _, c := range w.clients {
		c.finish(ctx)
		r.Transactions = append(r.Transactions, c.log.All()...)
	}
	sort.SliceStable(r.Transactions, func(i, j int) bool { return r.Transactions[i].Began < r.Transactions[j].Began })
	r.Samples = slices.Clone(w.samples.All())
	sort.SliceStable(r.Samples, func(i, j int) bool { return r.Samples[i].At < r.Samples[j].At })
	return r
}

// Committed returns how many transactions a node has acknowledged so far.
func (w *Workload) Committed(node string) int { return w.count(node, history.Committed) }

// Failures returns how many did not commit, or may not have, including those that were
// rolled back on purpose.
func (w *Workload) Failures(node string) int { return w.count(node, history.Failed, history.Unknown) }

func (w *Workload) count(node string, outcomes ...history.Outcome) (n int) {
	for _, c := range w.clients {
		for _, t := range c.log.All() {
			if t.Node == node && slices.Contains(outcomes, t.Outcome) {
				n++
			}
		}
	}
	return n
}

// ready checks whether a server supports what the options need.
func ready(ctx context.Context, n Node, o Options) error {
	ctx, cancel := context.WithTimeout(ctx, o.OpLimit)
	defer cancel()
	var prepared int
	var there bool
	err := session.Do(ctx, n.On, func(conn *pgx.Conn) error {
		const sql = `select current_setting('max_prepared_transactions')::int, to_regclass($1) is not null`
		return conn.QueryRow(ctx, sql, scrap(n.Name)).Scan(&prepared, &there)
	})
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", n.Name, err)
	case !there:
		return fmt.Errorf("%s has no table %s: run Setup before", n.Name, scrap(n.Name))
	case o.Rates.Prepared > 0 && prepared < o.Clients:
		return fmt.Errorf("the rate prepared is %d, but %s has max_prepared_transactions = %d: set it to %d at least, or the rate to 0",
			o.Rates.Prepared, n.Name, prepared, o.Clients)
	}
	return nil
}
