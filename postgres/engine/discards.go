package engine

import (
	"context"
	"time"

	"healer/postgres"
	"healer/topology"
)

// Discarding is a Dialect whose apply workers may discard a failing transaction and continue.
type Discarding interface {
	// Discards returns a query for the commit timestamps of the transactions that subscription $1 has wholly or partly
	// discarded since the time $2, as a JSON array. Times are in microseconds since 1970.
	Discards() string
}

// Discards returns the commit timestamps, in microseconds since 1970, of the provider's transactions from that time on
// that the node's subscription has counted as applied without applying them.
func (e *Engine) Discards(ctx context.Context, node string, sub topology.Subscription, since time.Time) (at []int64, _ error) {
	s, t, err := e.at(ctx, node)
	if d, may := t.Dialect.(Discarding); may && err == nil {
		err = s.JSON(ctx, &at, d.Discards(), int64(sub.ID), since.UnixMicro())
	}
	return at, err
}

// resolving is a Discarding dialect that can record discarded transactions as resolved.
type resolving interface {
	ResolveDiscards(name string, commits []int64) string
}

// ResolveDiscards records on the node that the rows of the given discarded transactions are now equal, so that Discards
// no longer returns them.
func (e *Engine) ResolveDiscards(ctx context.Context, node string, sub topology.Subscription, commits []int64) error {
	s, t, err := e.at(ctx, node)
	d, may := t.Dialect.(resolving)
	if err != nil || !may {
		return err
	}
	resolve := func(tx postgres.Tx) error {
		_, err := tx.Exec(ctx, d.ResolveDiscards(sub.Name, commits))
		return err
	}
	err = s.Tx(ctx, []string{postgres.LockWait}, resolve)
	if postgres.Is(err, "23505") { // another session has just recorded some of them
		err = s.Tx(ctx, []string{postgres.LockWait}, resolve)
	}
	return err
}
